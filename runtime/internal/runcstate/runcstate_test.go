package runcstate

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOnlyRuncsOwnFilesProveThatAContainerHasNotStarted(t *testing.T) {
	for file, want := range map[string]Phase{"exec.fifo": Unstarted, "status": Unknown, "state.json": Unknown} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, file), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if got := read(dir).Phase; got != want {
			t.Errorf("with an empty %s: got phase %d, want %d", file, got, want)
		}
	}
	if got := read(filepath.Join(t.TempDir(), "missing")).Phase; got != Unstarted {
		t.Errorf("without a directory: got phase %d, want Unstarted", got)
	}
}

func TestParseStat(t *testing.T) {
	for name, c := range map[string]struct {
		state                    string
		flags, startTime, status int
		phase                    Phase
		code                     uint32
	}{
		"running":          {"S", 0, 99, 0, Running, 0},
		"still runc":       {"T", flagForkNoExec, 99, 0, Unstarted, 0},
		"about to exit":    {"R", flagExiting, 99, 0, Running, 0},
		"exited":           {"Z", flagExiting, 99, 3 << 8, Exited, 3},
		"killed":           {"Z", flagExiting, 99, 9, Exited, 137},
		"a PID was reused": {"S", 0, 100, 0, Reaped, 0},
	} {
		zeros := func(n int) string { return strings.Repeat(" 0", n) }
		stat := fmt.Appendf(nil, "7 (a) Z (b) %s%s %d%s %d%s %d\n", c.state, zeros(5), c.flags, zeros(12), c.startTime, zeros(29), c.status)
		if got := parseStat(stat, 7, 99); got.Phase != c.phase || got.ExitCode != c.code {
			t.Errorf("%s: got %+v, want phase %d and code %d", name, got, c.phase, c.code)
		}
	}
}
