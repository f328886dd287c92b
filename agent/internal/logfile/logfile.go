// Package logfile rotates the log file of a detached agent.
package logfile

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// logFile is a log file that rotates. It redirects the descriptors in out to each new file, so
// that the output of a crash ends up there too.
type logFile struct {
	path string
	max  int64
	size int64
	out  []*os.File // descriptors of the file; the log uses the first
}

// Rotating returns out[0], with rotation if it is the file at path.
func Rotating(path string, max int64, out ...*os.File) io.Writer {
	outInfo, err := out[0].Stat()
	pathInfo, pathErr := os.Stat(path)
	if err != nil || pathErr != nil || !os.SameFile(outInfo, pathInfo) {
		return out[0]
	}
	return &logFile{path: path, max: max, size: outInfo.Size(), out: out}
}

// Write implements [io.Writer]. It is called from one goroutine.
func (l *logFile) Write(b []byte) (int, error) {
	n, err := l.out[0].Write(b)
	l.size += int64(n)
	if l.size > l.max {
		l.size = 0
		err = errors.Join(err, l.rotate())
	}
	return n, err
}

func (l *logFile) rotate() error {
	if err := os.Rename(l.path, l.path+".1"); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	f, err := os.OpenFile(l.path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer f.Close()
	for _, out := range l.out {
		err = errors.Join(err, unix.Dup3(int(f.Fd()), int(out.Fd()), 0))
	}
	return err
}
