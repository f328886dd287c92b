// Package journald gives the lines on standard error their priorities in the systemd journal.
package journald

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"os"

	"github.com/coreos/go-systemd/v22/journal"
)

// Stderr returns a writer to standard error. If that is connected to the journal, each line gets the
// priority prefix of sd-daemon(3). A write must be one record of [slog.TextHandler], or an error message.
func Stderr() io.Writer {
	if connected, _ := journal.StderrIsJournalStream(); connected {
		return prefixer{os.Stderr}
	}
	return os.Stderr
}

type prefixer struct{ out io.Writer }

// Write implements [io.Writer].
func (p prefixer) Write(record []byte) (int, error) {
	var prefixed []byte
	priority := priorityOf(record)
	for line := range bytes.Lines(record) {
		prefixed = fmt.Appendf(prefixed, "<%d>%s", priority, line)
	}
	if _, err := p.out.Write(prefixed); err != nil {
		return 0, err
	}
	return len(record), nil
}

func priorityOf(record []byte) journal.Priority {
	if bytes.HasPrefix(record, []byte("time=")) {
		_, record, _ = bytes.Cut(record, []byte(" "))
	}
	field, _, _ := bytes.Cut(record, []byte(" "))
	name, found := bytes.CutPrefix(field, []byte("level="))
	var level slog.Level
	if !found || level.UnmarshalText(name) != nil {
		return journal.PriErr
	}
	switch {
	case level >= slog.LevelError:
		return journal.PriErr
	case level >= slog.LevelWarn:
		return journal.PriWarning
	case level >= slog.LevelInfo:
		return journal.PriInfo
	}
	return journal.PriDebug
}
