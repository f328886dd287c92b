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

// What a receiver keeps in its scratch folder.
const (
	wholeFile    = "whole"     // the tree is of one moment, once the log is applied
	incomingDir  = "incoming"  // a file for each pass of a copy that has not ended
	committedDir = "committed" // the same once it has; each goes when it is applied
)

// Receiver has the copy. Nobody else writes to its tree.
type Receiver struct {
	Tree    *tree.Tree
	Scratch tree.Scratch
	// Version is that of the tree, from one copy to the next; empty: not known.
	Version *string
}

func (r Receiver) path(name string) string { return filepath.Join(r.Scratch.Dir, name) }

// Receive takes one copy, and closes the connection.
func (r Receiver) Receive(ctx context.Context, conn io.ReadWriteCloser) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	in, out := bufio.NewReaderSize(conn, buffer), gob.NewEncoder(conn)
	err := r.greet(ctx, in, out)
	if err == nil {
		err = r.passes(in)
	}
	if err != nil {
		// To close on unread data would reset the connection, and the reason with it.
		defer time.AfterFunc(5*time.Second, cancel).Stop()
		_ = out.Encode(answer{Error: err.Error()})
		_, _ = io.Copy(io.Discard, in)
		return errors.Join(err, os.RemoveAll(r.path(incomingDir)))
	}
	*r.Version = rand.Text()
	return out.Encode(answer{Version: *r.Version})
}

func (r Receiver) greet(ctx context.Context, in *bufio.Reader, out *gob.Encoder) error {
	var g greeting
	if err := errors.Join(gob.NewDecoder(in).Decode(&g), r.Recover()); err != nil {
		return err
	}
	has := *r.Version
	if *r.Version = ""; has != "" && has == g.Version {
		return out.Encode(answer{Version: has})
	}
	entries, err := r.Tree.Scan(ctx)
	if err != nil {
		return err
	}
	files, data := make([]file, len(entries)), make([]byte, block)
	for i, e := range entries {
		if files[i].Entry = e; !e.HasContent() {
			continue
		}
		files[i].Blocks = map[int64]xxh3.Uint128{}
		if err := blocks(ctx, r.Tree, e, data, func(offset int64, data []byte) error {
			files[i].Blocks[offset] = xxh3.Hash128Seed(data, g.Seed)
			return nil
		}); err != nil {
			return err
		}
	}
	err = out.Encode(answer{Files: len(files)})
	for i := 0; i < len(files) && err == nil; i++ {
		err = out.Encode(files[i])
	}
	return err
}

func (r Receiver) passes(in *bufio.Reader) error {
	if _, err := os.Stat(r.path(wholeFile)); !errors.Is(err, fs.ErrNotExist) {
		return r.logged(in)
	}
	for {
		end, err := applyPass(in, r.Tree)
		if err != nil {
			return err
		}
		if end == endPass {
			continue
		}
		if err := r.Tree.Sync(); err != nil || end == endRough {
			return err
		}
		return atomicfile.WriteSync(r.path(wholeFile), nil, 0o600)
	}
}

// logged takes all passes before it applies any.
func (r Receiver) logged(in *bufio.Reader) error {
	dir := r.path(incomingDir)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	for n := 0; ; n++ {
		switch end, err := r.log(in, filepath.Join(dir, fmt.Sprintf("%04d", n))); {
		case err != nil:
			return err
		case end == endRough:
			return errors.New("refusing to replace a consistent copy with an inconsistent one")
		case end == endWhole:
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

func (r Receiver) log(in *bufio.Reader, name string) (op, error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return 0, err
	}
	out := newSteps(tree.Spool{File: f, In: r.Scratch})
	end, err := readPass(in, func(s step, data []byte) error { out.say(s, data); return out.err })
	if err == nil {
		err = errors.Join(out.flush(), f.Sync())
	}
	return end, errors.Join(err, f.Close())
}

// Recover drops a copy that did not end, and applies the rest of one that did. It is
// to be called before anybody uses the tree.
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

// replay applies a pass for good: over the next one it would do harm.
func (r Receiver) replay(name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := applyPass(bufio.NewReaderSize(f, buffer), r.Tree); err != nil {
		return err
	}
	if err := r.Tree.Sync(); err != nil {
		return err
	}
	return errors.Join(os.Remove(name), atomicfile.SyncDir(filepath.Dir(name)))
}
