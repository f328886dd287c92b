package mirror

import (
	"bufio"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// Memory caches the receiver's state between copies. Without that state, both sides must read all their files.
type Memory struct {
	version string
	seed    uint64 // of the block hashes; random, so that a pod cannot craft collisions
	files   map[string]file
}

// Sender is the source of a copy.
type Sender struct {
	Tree    *tree.Tree
	Memory  *Memory
	Scratch tree.Scratch
	// Idle means that the tree has no writers, so one pass is enough.
	Idle bool
	// Pause calls its argument while the writers are paused. If it is nil and Idle is false, the copy is not
	// point-in-time consistent.
	Pause func(context.Context, func(context.Context) error) error

	Bytes, Sent int64 // the total size of all files, and of the blocks that were sent
}

// ErrBroken means that the connection was lost before the copy was complete.
var ErrBroken = errors.New("lost the connection to the other node")

// While the tree has writers, passes repeat until one sends less than smallPassBytes, at most maxPasses times.
const (
	maxPasses      = 3
	smallPassBytes = 4 << 20
)

// Send returns when the receiver has stored the copy durably. It closes conn.
func (s *Sender) Send(ctx context.Context, conn io.ReadWriteCloser) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	in := gob.NewDecoder(bufio.NewReader(conn))
	if err := s.greet(in, conn); err != nil {
		return err
	}
	var last answer
	result := make(chan error, 1)
	go func() { // the receiver can report an error at any time
		err := readAnswer(in, &last)
		result <- err
		cancel(err)
	}()
	err := s.passes(ctx, connWriter{conn})
	if err == nil || errors.Is(err, ErrBroken) {
		err = <-result
	}
	if err == nil {
		s.Memory.version = last.Version
	}
	return err
}

// connWriter wraps errors in [ErrBroken], to distinguish them from file errors.
type connWriter struct{ to io.Writer }

// Write implements [io.Writer].
func (w connWriter) Write(b []byte) (int, error) {
	n, err := w.to.Write(b)
	return n, broken(err)
}

func broken(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrBroken, err)
}

func readAnswer(in *gob.Decoder, a *answer) error {
	if err := in.Decode(a); err != nil || a.Error == "" {
		return broken(err)
	}
	return fmt.Errorf("the other node reported: %s", a.Error)
}

// greet performs the handshake, and loads the receiver's file list unless s.Memory is current.
func (s *Sender) greet(in *gob.Decoder, conn io.Writer) error {
	m := s.Memory
	left := m.version
	if m.version = ""; left == "" {
		m.seed = rand.Uint64()
	}
	if err := gob.NewEncoder(connWriter{conn}).Encode(greeting{left, m.seed}); err != nil {
		return err
	}
	var a answer
	if err := readAnswer(in, &a); err != nil || left != "" && a.Version == left {
		return err
	}
	m.files = map[string]file{}
	for range min(a.Files, tree.MostFiles) {
		var f file
		if err := in.Decode(&f); err != nil {
			return broken(err)
		}
		f.Entry.Stamp = tree.Stamp{}
		m.files[f.Entry.Path] = f
	}
	return nil
}

func (s *Sender) passes(ctx context.Context, to io.Writer) error {
	for range maxPasses {
		before := s.Sent
		if err := s.Tree.Settle(); err != nil {
			return err
		}
		if err := s.pass(ctx, to); err != nil {
			return err
		}
		if s.Idle || s.Sent-before < smallPassBytes {
			break
		}
	}
	end := endConsistent
	switch {
	case s.Idle:
	case s.Pause == nil:
		end = endInconsistent
	default:
		if err := s.pausedPass(ctx, to); err != nil {
			return err
		}
	}
	out := newStepWriter(to)
	out.emit(step{Op: end}, nil)
	return out.flush()
}

func (s *Sender) pass(ctx context.Context, to io.Writer) error {
	p := &pass{tree: s.Tree, memory: s.Memory, out: newStepWriter(to)}
	err := p.run(ctx)
	s.Bytes, s.Sent = p.bytes, s.Sent+p.sent
	return err
}

func (s *Sender) pausedPass(ctx context.Context, to io.Writer) error {
	f, err := s.Scratch.Temp()
	if err != nil {
		return err
	}
	defer f.Close()
	if err := s.Pause(ctx, func(ctx context.Context) error { return s.pass(ctx, tree.Spool{File: f, In: s.Scratch}) }); err != nil {
		return err
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	_, err = io.Copy(to, f)
	return err
}
