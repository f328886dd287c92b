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

// Write creates or replaces the file at path. Readers see the old or the new content, even if this process is
// killed; a power failure may lose both. There must be no concurrent writer. On a full disk, Write overwrites the
// file in place if text fits into its allocated blocks.
func Write(path string, text []byte, mode os.FileMode) error {
	noSync := func(*os.File) error { return nil }
	err := replace(path, text, mode, noSync)
	return overwriteIfFull(path, text, err)
}

// WriteSync is a durable [Write], for files that a node needs to start. A power failure can lose the content only
// if the disk is full.
func WriteSync(path string, text []byte, mode os.FileMode) error {
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, text) {
		return nil
	}
	err := replace(path, text, mode, (*os.File).Sync)
	if err == nil {
		return SyncDir(filepath.Dir(path))
	}
	return overwriteIfFull(path, text, err)
}

// replace writes a temporary file, calls flush on it and renames it to path.
func replace(path string, text []byte, mode os.FileMode, flush func(*os.File) error) error {
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	err = errors.Join(err, f.Chmod(mode), flush(f), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		_ = os.Remove(f.Name()) // a leftover is overwritten by the next call
	}
	return err
}

// SyncDir makes the entries of a directory durable.
func SyncDir(name string) error {
	dir, err := os.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// overwriteIfFull overwrites the file in place if err means that the disk is full. Otherwise it returns err.
func overwriteIfFull(path string, text []byte, err error) error {
	if !errors.Is(err, unix.ENOSPC) && !errors.Is(err, unix.EDQUOT) {
		return err
	}
	overwriteErr := overwrite(path, text)
	switch {
	case overwriteErr == nil:
		return nil
	case errors.Is(overwriteErr, fs.ErrNotExist):
		return err
	}
	return fmt.Errorf("%w; overwriting in place also failed: %w", err, overwriteErr)
}

// overwrite writes text into the file's allocated blocks. A concurrent reader may see trailing blank lines.
func overwrite(path string, text []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	var stat unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &stat); err != nil {
		return err
	}
	if allocated := stat.Blocks * 512; int64(len(text)) > allocated { // stat counts 512-byte blocks
		return fmt.Errorf("%s has %d bytes allocated, but %d are needed", path, allocated, len(text))
	}
	// Cover the rest of the old content with newlines, so that the file is valid even before it is truncated.
	blank := bytes.Repeat([]byte("\n"), max(int(stat.Size)-len(text), 0))
	if _, err := f.WriteAt(append(bytes.Clone(text), blank...), 0); err != nil {
		return err
	}
	return errors.Join(f.Truncate(int64(len(text))), f.Sync())
}
