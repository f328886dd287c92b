// Package spool stores a command's large temporary files.
package spool

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime"
)

// dir returns TMPDIR if it is set. Otherwise it avoids a /tmp that is stored in memory.
func dir() string {
	const onDisk = "/var/tmp"
	if os.Getenv("TMPDIR") == "" && isBetter(onDisk, os.TempDir()) {
		return onDisk
	}
	return os.TempDir()
}

// File is a temporary file.
type File struct {
	Dir string

	file   *os.File
	linked bool // Close must remove file
}

// Create returns an empty File. Its name starts with prefix.
func Create(prefix string) (*File, error) {
	f := &File{Dir: dir()}
	var err error
	if f.file, err = os.CreateTemp(f.Dir, prefix); err != nil {
		return nil, &Error{f.Dir, err}
	}
	// Where an open file can be removed, not even an interrupt leaves it behind.
	f.linked = os.Remove(f.file.Name()) != nil
	return f, nil
}

// Write implements [io.Writer]. Its errors have the type [*Error].
func (f *File) Write(p []byte) (int, error) {
	n, err := f.file.Write(p)
	if err != nil {
		return n, &Error{f.Dir, err}
	}
	return n, nil
}

// ReadAt implements [io.ReaderAt].
func (f *File) ReadAt(p []byte, offset int64) (int, error) { return f.file.ReadAt(p, offset) }

// Close frees the file's space.
func (f *File) Close() error {
	err := f.file.Close()
	if f.linked {
		err = errors.Join(err, os.Remove(f.file.Name()))
	}
	return err
}

// Error is a failure to create or write a [File].
type Error struct {
	dir   string
	cause error
}

func (e *Error) Error() string {
	cause := e.cause
	if failed, ok := errors.AsType[*fs.PathError](cause); ok {
		cause = failed.Err // the file's name is of no use
	}
	variable := "TMPDIR"
	if runtime.GOOS == "windows" {
		variable = "TMP"
	}
	return fmt.Sprintf("cannot store a temporary copy in %s: %v; set %s to a writable directory with enough free space", e.dir, cause, variable)
}

// Unwrap returns the file system's error.
func (e *Error) Unwrap() error { return e.cause }
