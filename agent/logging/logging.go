// Package logging sets up the agent's log: its destination, its rotation, and the level of
// messages from Kubernetes' libraries.
package logging

import (
	"errors"
	"io"
	"log/slog"
	"os"

	"golang.org/x/sys/unix"
	"k8s.io/klog/v2"

	"github.com/troupe-sh/troupe/internal/journald"
	"github.com/troupe-sh/troupe/internal/logqueue"
)

// maxLogBytes is the size at which the log file is rotated. One rotated file is kept.
const maxLogBytes = 64 << 20

// New returns the agent's logger and makes it the process's default. file is the log file of a
// detached agent.
func New(node, file string, level *slog.LevelVar) *slog.Logger {
	to := logTo(file, maxLogBytes, os.Stderr, os.Stdout)
	if to == os.Stderr { // standard error is not the log file
		to = journald.Stderr()
	}
	log := slog.New(slog.NewTextHandler(logqueue.New(to), &slog.HandlerOptions{Level: level})).With("node", node)
	slog.SetDefault(log)
	klog.SetSlogLogger(slog.New(libraryHandler{log.Handler()}).With("library", "kubernetes"))
	return log
}

// logFile is a log file that rotates. It redirects the descriptors in out to each new file, so
// that the output of a crash ends up there too.
type logFile struct {
	path string
	max  int64
	size int64
	out  []*os.File // descriptors of the file; the log uses the first
}

// logTo returns out[0], with rotation if it is the file at path.
func logTo(path string, max int64, out ...*os.File) io.Writer {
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
