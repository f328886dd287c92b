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

// Memory is what a sender knows of the receiver from one copy to the next. Without
// it both read all that they have.
type Memory struct {
	version string
	seed    uint64 // of the sums, so that nobody can write blocks that have the same
	files   map[string]file
}

// Sender has the tree that counts.
type Sender struct {
	Tree    *tree.Tree
	Memory  *Memory
	Scratch tree.Scratch
	// Idle says that nobody writes to the tree: one pass is enough.
	Idle bool
	// Pause calls its argument while nobody writes. Without it, and unless the tree is
	// idle, the copy is of no single moment.
	Pause func(context.Context, func(context.Context) error) error

	Bytes, Sent int64 // of all files, and of the blocks that differed
}

// ErrBroken is a connection that ended too early.
var ErrBroken = errors.New("lost the connection to the other node")

// Passes go on, while others write, until one has little to say.
const (
	mostPasses = 3
	little     = 4 << 20
)

// Send returns when the receiver at the other end has the copy on its disk. It closes
// the connection.
func (s *Sender) Send(ctx context.Context, conn io.ReadWriteCloser) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	in := gob.NewDecoder(bufio.NewReader(conn))
	if err := s.greet(in, conn); err != nil {
		return err
	}
	var last answer
	heard := make(chan error, 1)
	go func() { // it may refuse at any time
		err := hear(in, &last)
		heard <- err
		cancel(err)
	}()
	err := s.passes(ctx, wire{conn})
	if err == nil || errors.Is(err, ErrBroken) {
		err = <-heard
	}
	if err == nil {
		s.Memory.version = last.Version
	}
	return err
}

// wire tells errors of the connection from those of the files.
type wire struct{ to io.Writer }

// Write implements [io.Writer].
func (w wire) Write(b []byte) (int, error) {
	n, err := w.to.Write(b)
	return n, broken(err)
}

func broken(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrBroken, err)
}

func hear(in *gob.Decoder, a *answer) error {
	if err := in.Decode(a); err != nil || a.Error == "" {
		return broken(err)
	}
	return fmt.Errorf("the other node reported: %s", a.Error)
}

// greet finds out what the receiver has.
func (s *Sender) greet(in *gob.Decoder, conn io.Writer) error {
	m := s.Memory
	left := m.version
	if m.version = ""; left == "" {
		m.seed = rand.Uint64()
	}
	if err := gob.NewEncoder(wire{conn}).Encode(greeting{left, m.seed}); err != nil {
		return err
	}
	var a answer
	if err := hear(in, &a); err != nil || left != "" && a.Version == left {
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
	for range mostPasses {
		before := s.Sent
		if err := s.Tree.Settle(); err != nil {
			return err
		}
		if err := s.pass(ctx, to); err != nil {
			return err
		}
		if s.Idle || s.Sent-before < little {
			break
		}
	}
	end := endWhole
	switch {
	case s.Idle:
	case s.Pause == nil:
		end = endRough
	default:
		if err := s.paused(ctx, to); err != nil {
			return err
		}
	}
	out := newSteps(to)
	out.say(step{Op: end}, nil)
	return out.flush()
}

func (s *Sender) pass(ctx context.Context, to io.Writer) error {
	p := &pass{tree: s.Tree, memory: s.Memory, out: newSteps(to)}
	err := p.run(ctx)
	s.Bytes, s.Sent = p.bytes, s.Sent+p.sent
	return err
}

func (s *Sender) paused(ctx context.Context, to io.Writer) error {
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
