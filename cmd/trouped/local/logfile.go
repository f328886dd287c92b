package local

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

// logMax is how large the log of an agent in the background grows; as much is
// kept of what was before.
const logMax = 64 << 20

// logger is what the whole process logs to.
func logger(s *Settings, level *slog.LevelVar) *slog.Logger {
	to := logTo(s.Dirs().Log(), logMax, os.Stderr, os.Stdout)
	if to == os.Stderr {
		to = journald.Stderr()
	}
	log := slog.New(slog.NewTextHandler(logqueue.New(to), &slog.HandlerOptions{Level: level})).With("node", s.Name)
	slog.SetDefault(log)
	klog.SetSlogLogger(slog.New(aside{log.Handler()}).With("library", "kubernetes"))
	return log
}

// logFile is the agent's log. The process prints there too what it dies of, so
// the descriptors themselves are led to the new file when one is begun.
type logFile struct {
	path string
	max  int64
	size int64
	out  []*os.File // all are the file; the first is written to
}

// logTo is where the agent logs: to standard error, which is kept from growing
// without end if it is the file at path.
func logTo(path string, max int64, out ...*os.File) io.Writer {
	is, err := out[0].Stat()
	there, missing := os.Stat(path)
	if err != nil || missing != nil || !os.SameFile(is, there) {
		return out[0]
	}
	return &logFile{path: path, max: max, size: is.Size(), out: out}
}

// Write implements [io.Writer]. It is called from one goroutine.
func (l *logFile) Write(b []byte) (int, error) {
	n, err := l.out[0].Write(b)
	l.size += int64(n)
	if l.size > l.max {
		l.size = 0
		err = errors.Join(err, l.anew())
	}
	return n, err
}

func (l *logFile) anew() error {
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
