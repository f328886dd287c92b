// Package atomicfile replaces small files so that readers never see partial content,
// even when the disk is full.
package atomicfile

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Write replaces the file at path, or makes it. Whoever reads it, also after this
// process was killed, finds the old text or the new one; a machine that loses its
// power may lose both. Nobody else may write it meanwhile. On a full disk the new
// text goes into the room that the old one has, if it fits.
func Write(path string, text []byte, mode os.FileMode) error {
	return orOverwrite(path, text, replace(path, text, mode, func(*os.File) error { return nil }))
}

// WriteSync is [Write] for what a machine cannot start without: the file is on the
// disk when it returns. Only while the disk is full may a loss of power take it.
func WriteSync(path string, text []byte, mode os.FileMode) error {
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, text) {
		return nil
	}
	err := replace(path, text, mode, (*os.File).Sync)
	if err == nil {
		return SyncDir(filepath.Dir(path))
	}
	return orOverwrite(path, text, err)
}

// replace puts a new file in the place of the one at path.
func replace(path string, text []byte, mode os.FileMode, settle func(*os.File) error) error {
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	if err = errors.Join(err, f.Chmod(mode), settle(f), f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		_ = os.Remove(f.Name()) // the next one writes over it
	}
	return err
}

// SyncDir returns when the names in a folder are on the disk.
func SyncDir(name string) error {
	dir, err := os.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// orOverwrite tries the room that the file at path has, where err says that the
// disk has none.
func orOverwrite(path string, text []byte, err error) error {
	if !errors.Is(err, unix.ENOSPC) && !errors.Is(err, unix.EDQUOT) {
		return err
	}
	over := overwrite(path, text)
	switch {
	case over == nil:
		return nil
	case errors.Is(over, fs.ErrNotExist):
		return err
	}
	return fmt.Errorf("%w; overwriting in place also failed: %w", err, over)
}

// overwrite puts text into the blocks that a file has. Who reads meanwhile finds
// blank lines behind it at most.
func overwrite(path string, text []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	var has unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &has); err != nil {
		return err
	}
	if room := has.Blocks * 512; int64(len(text)) > room {
		return fmt.Errorf("%s has %d bytes allocated, but %d are needed", path, room, len(text))
	}
	blank := bytes.Repeat([]byte("\n"), max(int(has.Size)-len(text), 0))
	if _, err := f.WriteAt(append(bytes.Clone(text), blank...), 0); err != nil {
		return err
	}
	return errors.Join(f.Truncate(int64(len(text))), f.Sync())
}
