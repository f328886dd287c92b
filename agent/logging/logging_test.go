package logging

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The limit is 20 bytes. A rotation must also redirect standard error and standard output, so that a panic is written
// to the current file. Only the initial size and writes through log count: 18 + 2 + 2 bytes cause the first rotation,
// and 2 + 17 + 2 the second.
func TestALargeLogIsRotated(t *testing.T) {
	path := filepath.Join(t.TempDir(), "trouped.log")
	open := func() *os.File {
		t.Helper()
		f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		return f
	}
	expectFiles := func(current, rotated string) {
		t.Helper()
		for path, want := range map[string]string{path: current, path + ".1": rotated} {
			if got, err := os.ReadFile(path); err != nil || string(got) != want {
				t.Errorf("%s: %q, %v, want %q", path, got, err, want)
			}
		}
	}
	stderr, stdout := open(), open()
	fmt.Fprint(stderr, "of the last start,")
	log := logTo(path, 20, stderr, stdout)
	fmt.Fprint(log, "1,")
	fmt.Fprint(log, "2,")
	expectFiles("", "of the last start,1,2,")
	fmt.Fprint(log, "3,")
	fmt.Fprint(stderr, "a panic,")
	fmt.Fprint(stdout, "else,")
	expectFiles("3,a panic,else,", "of the last start,1,2,")
	fmt.Fprint(log, "4, and much more,")
	fmt.Fprint(log, "5,")
	expectFiles("", "3,a panic,else,4, and much more,5,")
	if other := logTo(path+".1", 20, stderr); other != stderr {
		t.Errorf("standard error that is another file is a %T", other)
	}
}

// An error about a closed connection ("d") is routine, so it is lowered to debug too.
func TestLibraryInfoIsLoggedAsDebug(t *testing.T) {
	for level, want := range map[slog.Level]string{
		slog.LevelInfo:  "level=WARN msg=b x=y\nlevel=ERROR msg=c x=y\n",
		slog.LevelDebug: "level=DEBUG msg=a x=y\nlevel=WARN msg=b x=y\nlevel=ERROR msg=c x=y\nlevel=DEBUG msg=d x=y err=\"read: use of closed network connection\"\n",
	} {
		var b bytes.Buffer
		log := slog.New(libraryHandler{slog.NewTextHandler(&b, &slog.HandlerOptions{Level: level, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey {
				return slog.Attr{}
			}
			return a
		}})}).With("x", "y")
		log.Info("a")
		log.Warn("b")
		log.Error("c")
		log.Error("d", "err", fmt.Errorf("read: %w", net.ErrClosed))
		if b.String() != want {
			t.Errorf("at %s:\n%swant\n%s", level, &b, want)
		}
	}
}

func TestLibraryLogOmitsRoutineRaces(t *testing.T) {
	abandonedWrite := func(panicked any) error {
		return fmt.Errorf("FinishRequest: post-timeout activity - time-elapsed: 10µs, panicked: %t, err: context canceled, panic-reason: %v", panicked != nil, panicked)
	}
	for _, c := range []struct {
		name, message string
		err           error
		logged        bool
	}{
		{"StatefulSet deleted during a status update", "Error getting updated StatefulSet from lister", nil, false},
		{"overlapping StatefulSets", "More than one StatefulSet is selecting pods with same labels", nil, true},
		{"write finishes after its client left", "Unhandled Error", abandonedWrite(nil), false},
		{"write panics after its client left", "Unhandled Error", abandonedWrite("bug"), true},
		{"other error", "Unhandled Error", errors.New("disk full"), true},
	} {
		var b bytes.Buffer
		slog.New(libraryHandler{slog.NewTextHandler(&b, nil)}).Error(c.message, "err", c.err)
		if logged := strings.Contains(b.String(), "level=ERROR"); logged != c.logged {
			t.Errorf("%s: logged as an error: %t, want %t\n%s", c.name, logged, c.logged, &b)
		}
	}
}
