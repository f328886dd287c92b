package mirror

import (
	"bufio"
	"cmp"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// stepWriter encodes the steps of one pass as a self-contained gob stream. It keeps its first error.
type stepWriter struct {
	to      *bufio.Writer
	encoder *gob.Encoder
	err     error
}

func newStepWriter(w io.Writer) *stepWriter {
	to := bufio.NewWriterSize(w, bufferSize)
	return &stepWriter{to: to, encoder: gob.NewEncoder(to)}
}

func (s *stepWriter) emit(what step, data []byte) {
	what.Length = len(data)
	if s.err == nil {
		s.err = s.encoder.Encode(what)
	}
	if s.err == nil {
		_, s.err = s.to.Write(data)
	}
}

func (s *stepWriter) flush() error { return cmp.Or(s.err, s.to.Flush()) }

// readPass calls each for every step of one pass, including the end marker, and returns that marker.
func readPass(in *bufio.Reader, each func(step, []byte) error) (op, error) {
	decoder := gob.NewDecoder(in)
	data := make([]byte, blockSize)
	for {
		var s step
		if err := decoder.Decode(&s); err != nil {
			return 0, err
		}
		needsEntry := s.Op == opRemove || s.Op == opCreate || s.Op == opFinish
		validOp := s.Op >= opRemove && s.Op <= endConsistent
		validLength := s.Length >= 0 && s.Length <= blockSize
		if !validOp || !validLength || needsEntry != (s.Entry != nil) {
			return 0, fmt.Errorf("step %d is not part of protocol %s", s.Op, Protocol)
		}
		if _, err := io.ReadFull(in, data[:s.Length]); err != nil {
			return 0, err
		}
		isEndMarker := s.Op >= endPass
		if err := each(s, data[:s.Length]); err != nil || isEndMarker {
			return s.Op, err
		}
	}
}

// applyPass reads one pass and applies it to t.
func applyPass(in *bufio.Reader, t *tree.Tree) (op, error) {
	a := &applier{tree: t}
	end, err := readPass(in, a.apply)
	return end, errors.Join(err, a.close())
}

// applier executes a sender's steps on the receiver's tree.
type applier struct {
	tree    *tree.Tree
	file    *os.File // the target of writes, opened by the last opCreate
	written int      // since the last flush
}

func (a *applier) apply(s step, data []byte) error {
	switch s.Op {
	case opRemove:
		return a.tree.Remove(s.Entry.Path)
	case opCreate:
		return a.create(*s.Entry)
	case opFinish:
		return a.tree.Finish(*s.Entry)
	case opOverwrite:
		// a.write skips pages of zeros. If data has any, or is empty, the old block must be cleared first.
		if tree.Dense(data) {
			return a.write(data, s.Offset)
		}
		if err := unix.Fallocate(int(a.file.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, s.Offset, blockSize); err != nil {
			return fmt.Errorf("punch a hole: %w", err)
		}
		return a.write(data, s.Offset)
	case opWrite:
		return a.write(data, s.Offset)
	}
	return nil
}

func (a *applier) create(e tree.Entry) (err error) {
	if err := errors.Join(a.close(), a.tree.Make(e)); err != nil || !e.HasContent() {
		return err
	}
	if a.file, err = a.tree.File(e.Path, os.O_WRONLY); err != nil {
		return err
	}
	return a.file.Truncate(e.Size)
}

func (a *applier) write(data []byte, offset int64) error {
	a.written += len(data)
	if a.written > 8*bufferSize {
		a.written = 0
		// This only starts the writeback, so that a later sync takes less time.
		tree.Flush(a.file)
	}
	return tree.WriteSparse(a.file, data, offset)
}

func (a *applier) close() error {
	f := a.file
	a.file, a.written = nil, 0
	if f == nil {
		return nil
	}
	return f.Close()
}
