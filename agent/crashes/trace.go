package crashes

import (
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"strings"
	"time"
)

const (
	maxTraceBytes   = 1 << 20  // the goroutine that failed comes first
	maxStacksBytes  = 32 << 20 // after a hang, any goroutine can be the cause
	maxMessageRunes = 200
)

// captureTrace empties the file at path, and makes the Go runtime copy its crash output there.
func captureTrace(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer f.Close() // the runtime duplicates the descriptor
	return debug.SetCrashOutput(f, debug.CrashOptions{})
}

func readTrace(path string) (trace string, written time.Time, err error) {
	f, err := os.Open(path)
	if err != nil {
		return "", time.Time{}, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return "", time.Time{}, err
	}
	text, err := io.ReadAll(io.LimitReader(f, maxTraceBytes))
	return string(text), info.ModTime(), err
}

// headline returns the first line of a trace. That line is empty for a fatal error, whose message
// the runtime prints only to standard error.
func headline(trace string) string {
	if line := firstLine(trace); line != "" {
		return line
	}
	return "fatal error of the Go runtime; the agent's log has the message"
}

func firstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return strings.ToValidUTF8(fmt.Sprintf("%.*s", maxMessageRunes, line), "?")
}
