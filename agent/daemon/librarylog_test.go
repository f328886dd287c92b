package daemon

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/agent/internal/librarylog"
)

// An error about a closed connection ("d") is routine, so it is lowered to debug too.
func TestLibraryInfoIsLoggedAsDebug(t *testing.T) {
	for level, want := range map[slog.Level]string{
		slog.LevelInfo:  "level=WARN msg=b x=y\nlevel=ERROR msg=c x=y\n",
		slog.LevelDebug: "level=DEBUG msg=a x=y\nlevel=WARN msg=b x=y\nlevel=ERROR msg=c x=y\nlevel=DEBUG msg=d x=y err=\"read: use of closed network connection\"\n",
	} {
		var b bytes.Buffer
		log := slog.New(librarylog.Handler(slog.NewTextHandler(&b, &slog.HandlerOptions{Level: level, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey {
				return slog.Attr{}
			}
			return a
		}}))).With("x", "y")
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
		slog.New(librarylog.Handler(slog.NewTextHandler(&b, nil))).Error(c.message, "err", c.err)
		if logged := strings.Contains(b.String(), "level=ERROR"); logged != c.logged {
			t.Errorf("%s: logged as an error: %t, want %t\n%s", c.name, logged, c.logged, &b)
		}
	}
}
