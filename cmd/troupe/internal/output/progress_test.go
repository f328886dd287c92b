package output

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestProgressInALog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		p := StartProgress(&log, "backing up")
		time.Sleep(5500 * time.Millisecond)
		p.Set("backing up", 1000, 4000)
		p.Set("backing up", 2000, 4000) // too soon for another line
		p.Set("verifying", 3000, 4000)
		p.End()
		time.Sleep(time.Minute)
		const want = "backing up\nbacking up, 5s\nbacking up: 1.0 kB of 4.0 kB (25%), 5s\nverifying: 3.0 kB of 4.0 kB (75%), 5s\n"
		if log.String() != want {
			t.Errorf("the log is\n%swant\n%s", &log, want)
		}
	})
}

func TestProgressOnATerminalLeavesNoLine(t *testing.T) {
	var screen strings.Builder
	synctest.Test(t, func(*testing.T) {
		p := NewProgress(&screen, "")
		p.terminal = true
		p.Set("restoring", 0, 0)
		p.Set("done", 0, 0)
		p.End()
	})
	if want := "\rrestoring\r\rdone     \r\r    \r"; screen.String() != want {
		t.Errorf("the terminal received %q, want %q", &screen, want)
	}
}
