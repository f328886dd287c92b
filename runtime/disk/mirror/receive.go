package mirror

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// The entries of a receiver's scratch directory.
const (
	consistentFile = "whole"     // marks the tree as consistent, once committedDir is applied
	incomingDir    = "incoming"  // one file per pass of an incomplete copy
	committedDir   = "committed" // the passes of a complete copy; each is deleted once applied
)

// Receiver is the destination of a copy. It must be the only writer of Tree.
type Receiver struct {
	Tree    *tree.Tree
	Scratch tree.Scratch
	// Version identifies the tree's content, or is empty if unknown. The caller keeps it between copies.
	Version *string
}

func (r Receiver) path(name string) string { return filepath.Join(r.Scratch.Dir, name) }

// reportTimeout is how long a failed copy's connection stays open, so that the sender gets the error.
const reportTimeout = 5 * time.Second

// contextReader fails with the cause of ctx once that is canceled.
type contextReader struct {
	ctx  context.Context
	from io.Reader
}

// Read implements [io.Reader].
func (r contextReader) Read(b []byte) (int, error) {
	if err := context.Cause(r.ctx); err != nil {
		return 0, err
	}
	return r.from.Read(b)
}

// Receive receives one copy, and closes conn. If ctx is canceled with [tree.ErrNoRoom], the sender gets that cause.
// After any other cancellation it gets [ErrBroken], which is transient.
func (r Receiver) Receive(ctx context.Context, conn io.ReadWriteCloser) error {
	connected, disconnect := context.WithCancel(context.WithoutCancel(ctx))
	defer disconnect()
	context.AfterFunc(connected, func() { _ = conn.Close() })
	interrupted := func() bool { return ctx.Err() != nil && !errors.Is(context.Cause(ctx), tree.ErrNoRoom) }
	stop := context.AfterFunc(ctx, func() {
		if interrupted() {
			disconnect()
		} else {
			time.AfterFunc(reportTimeout, disconnect)
		}
	})
	defer stop()
	in, out := bufio.NewReaderSize(contextReader{ctx, conn}, bufferSize), gob.NewEncoder(conn)
	err := r.handshake(ctx, in, out)
	if err == nil {
		err = r.receivePasses(in)
	}
	if err != nil && !interrupted() {
		// Drain the input: closing with unread data would reset the connection and lose the error message.
		drainTimeout := time.AfterFunc(reportTimeout, disconnect)
		defer drainTimeout.Stop()
		_ = out.Encode(answer{Error: err.Error()})
		_, _ = io.Copy(io.Discard, conn)
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(r.path(incomingDir)))
	}
	*r.Version = rand.Text()
	return out.Encode(answer{Version: *r.Version})
}

// handshake responds to the sender's greeting. Unless the sender already knows the tree's version, the response
// lists all files with their block hashes. The version stays empty until the copy completes.
func (r Receiver) handshake(ctx context.Context, in *bufio.Reader, out *gob.Encoder) error {
	var g greeting
	if err := errors.Join(gob.NewDecoder(in).Decode(&g), r.Recover()); err != nil {
		return err
	}
	version := *r.Version
	*r.Version = ""
	if version != "" && version == g.Version {
		return out.Encode(answer{Version: version})
	}
	files := newFileList(r.Scratch, newHashLog(r.Scratch))
	defer files.close(nil)
	if err := r.hashFiles(ctx, g.Seed, files); err != nil {
		return err
	}
	if err := out.Encode(answer{Files: files.entries.Len()}); err != nil {
		return err
	}
	for e, blocks := range files.all() {
		f := file{e, files.hashes.byOffset(blocks)}
		if err := files.err(); err != nil {
			return err
		}
		if err := out.Encode(f); err != nil {
			return err
		}
	}
	return files.err()
}

// hashFiles adds the tree's files to files, with their block hashes.
func (r Receiver) hashFiles(ctx context.Context, seed uint64, files *fileList) error {
	data := make([]byte, blockSize)
	return r.Tree.Walk(ctx, r.Scratch, func(e tree.Entry) error {
		var blocks span
		if e.HasContent() {
			if err := readBlocks(ctx, r.Tree, e, data, func(offset int64, data []byte) error {
				files.hashes.add(&blocks, offset, xxh3.Hash128Seed(data, seed))
				return nil
			}); err != nil {
				return err
			}
		}
		files.add(e, blocks)
		return nil
	})
}

// receivePasses receives the rest of the copy. Each pass has the changes since the previous one. The last pass ends
// with endConsistent if the result is a point-in-time copy, and otherwise with endInconsistent. Passes are applied
// directly only if the tree has no consistent copy that an interruption could destroy.
func (r Receiver) receivePasses(in *bufio.Reader) error {
	if _, err := os.Stat(r.path(consistentFile)); !errors.Is(err, fs.ErrNotExist) {
		return r.receiveAtomically(in)
	}
	for {
		end, err := applyPass(in, r.Tree)
		if err != nil {
			return err
		}
		if end == endPass {
			continue
		}
		if err := r.Tree.Sync(); err != nil || end == endInconsistent {
			return err
		}
		return atomicfile.WriteSync(r.path(consistentFile), nil, 0o600)
	}
}

// receiveAtomically logs all passes to disk before it applies any.
func (r Receiver) receiveAtomically(in *bufio.Reader) error {
	dir := r.path(incomingDir)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	for n := 0; ; n++ {
		switch end, err := r.logPass(in, filepath.Join(dir, fmt.Sprintf("%04d", n))); {
		case err != nil:
			return err
		case end == endInconsistent:
			return errors.New("refusing to replace a consistent copy with an inconsistent one")
		case end == endConsistent:
			if err := atomicfile.SyncDir(dir); err != nil {
				return err
			}
			if err := os.Rename(dir, r.path(committedDir)); err != nil {
				return err
			}
			return r.Recover()
		}
	}
}

// logPass durably writes one pass to the file name, and returns the pass's end marker.
func (r Receiver) logPass(in *bufio.Reader, name string) (op, error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return 0, err
	}
	out := newStepWriter(tree.Spool{File: f, In: r.Scratch})
	end, err := readPass(in, func(s step, data []byte) error { out.emit(s, data); return out.err })
	if err == nil {
		err = errors.Join(out.flush(), f.Sync())
	}
	return end, errors.Join(err, f.Close())
}

// Recover discards an incomplete copy, and finishes applying a complete one. Call it before using the tree.
func (r Receiver) Recover() error {
	if err := os.RemoveAll(r.path(incomingDir)); err != nil {
		return err
	}
	dir := r.path(committedDir)
	passes, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := errors.Join(err, atomicfile.SyncDir(r.Scratch.Dir)); err != nil {
		return err
	}
	for _, p := range passes {
		if err := r.replay(filepath.Join(dir, p.Name())); err != nil {
			return err
		}
	}
	return os.Remove(dir)
}

// replay applies a logged pass and durably deletes it. Replaying it after the next pass would corrupt the tree.
func (r Receiver) replay(name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := applyPass(bufio.NewReaderSize(f, bufferSize), r.Tree); err != nil {
		return err
	}
	if err := r.Tree.Sync(); err != nil {
		return err
	}
	return errors.Join(os.Remove(name), atomicfile.SyncDir(filepath.Dir(name)))
}
