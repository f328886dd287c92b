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
	files   *fileList
}

// Close empties the cache and releases its disk space.
func (m *Memory) Close() {
	m.files.close(nil)
	*m = Memory{}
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
	if err := s.handshake(in, conn); err != nil {
		return err
	}
	var last answer
	result := make(chan error, 1)
	go func() { // the receiver can report an error at any time
		err := readAnswer(in, &last)
		result <- err
		cancel(err)
	}()
	err := s.sendPasses(ctx, connWriter{conn})
	if err == nil || errors.Is(err, ErrBroken) {
		err = <-result // the receiver's confirmation, or its reason for disconnecting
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
	return n, wrapConnError(err)
}

func wrapConnError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrBroken, err)
}

func readAnswer(in *gob.Decoder, a *answer) error {
	if err := in.Decode(a); err != nil {
		return wrapConnError(err)
	}
	if a.Error == "" {
		return nil
	}
	return fmt.Errorf("the other node reported: %s", a.Error)
}

// handshake sends the greeting, and loads the receiver's file list unless s.Memory is current.
func (s *Sender) handshake(in *gob.Decoder, conn io.Writer) error {
	m := s.Memory
	cachedVersion := m.version
	// The cache is invalid until this copy completes.
	m.version = ""
	if cachedVersion == "" {
		m.seed = rand.Uint64()
	}
	if err := gob.NewEncoder(connWriter{conn}).Encode(greeting{cachedVersion, m.seed}); err != nil {
		return err
	}
	var a answer
	if err := readAnswer(in, &a); err != nil {
		return err
	}
	if cachedVersion != "" && a.Version == cachedVersion {
		return nil // m.files is current, so the receiver sends no list
	}
	m.files.close(nil)
	m.files = newFileList(s.Scratch, newHashLog(s.Scratch))
	var previous string
	for i := range min(a.Files, tree.MostFiles) {
		var f file
		if err := in.Decode(&f); err != nil {
			return wrapConnError(err)
		}
		if i > 0 && !tree.Precedes(previous, f.Entry.Path) {
			return fmt.Errorf("the other node listed file %.200q out of order, which protocol %s does not allow", f.Entry.Path, Protocol)
		}
		previous = f.Entry.Path
		f.Entry.Stamp = tree.Stamp{} // the receiver's inode and ctime cannot show that a local file is unchanged
		m.files.add(f.Entry, m.files.hashes.addAll(f.Blocks))
	}
	m.files.entries.Seal()
	return nil
}

// sendPasses sends the changes in one or more passes, and then a marker that states whether the copy is
// consistent.
func (s *Sender) sendPasses(ctx context.Context, to io.Writer) error {
	for range maxPasses {
		before := s.Sent
		// Settle syncs the file system, so that later passes can recognize unchanged files by their inode and ctime.
		if err := s.Tree.Settle(); err != nil {
			return err
		}
		if err := s.runPass(ctx, to); err != nil {
			return err
		}
		if s.Idle || s.Sent-before < smallPassBytes {
			break
		}
	}
	end := endConsistent
	switch {
	case s.Idle: // without writers, the copy is already consistent
	case s.Pause == nil:
		end = endInconsistent
	default:
		if err := s.sendPausedPass(ctx, to); err != nil {
			return err
		}
	}
	out := newStepWriter(to)
	out.emit(step{Op: end}, nil)
	return out.flush()
}

func (s *Sender) runPass(ctx context.Context, to io.Writer) error {
	p := &pass{tree: s.Tree, scratch: s.Scratch, remote: s.Memory, out: newStepWriter(to)}
	err := p.run(ctx)
	s.Bytes = p.totalBytes
	s.Sent += p.sentBytes
	return err
}

// sendPausedPass spools the last pass to a local file while the writers are paused, and sends it after they
// resume.
func (s *Sender) sendPausedPass(ctx context.Context, to io.Writer) error {
	f, err := s.Scratch.Temp()
	if err != nil {
		return err
	}
	defer f.Close()
	if err := s.Pause(ctx, func(ctx context.Context) error { return s.runPass(ctx, tree.Spool{File: f, In: s.Scratch}) }); err != nil {
		return err
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	_, err = io.Copy(to, f)
	return err
}
