package crashes

import (
	"errors"
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/agentdirs"
)

const agentCommand = "agent"

func TestMain(m *testing.M) {
	if len(os.Args) > 2 && os.Args[1] == agentCommand {
		actAsAgent(agentdirs.Dirs{Data: os.Args[2], Run: os.Args[2]}, os.Args[3:])
		return
	}
	m.Run()
}

// actAsAgent performs steps in a child process, so that the crashes are real. "v1" and "v2" start recording as that
// version, and a process with neither is a release that records no crashes. "up" and "down" write and remove the PID
// file. "stop" begins an orderly shutdown, and "close" completes it.
func actAsAgent(dirs agentdirs.Dirs, steps []string) {
	var r *Recorder
	for _, step := range steps {
		switch step {
		case "v1", "v2":
			r = Open(dirs, step, slog.Default())
		case "up":
			if _, err := dirs.WritePID(); err != nil {
				panic(err)
			}
		case "down":
			os.Remove(dirs.PIDFile())
		case "other-boot":
			r.record.BootID = "other"
			r.logError(r.save())
		case "damage":
			r.logError(os.WriteFile(r.recordPath(), []byte("{"), 0o600))
		case "stop":
			r.Stopping()
		case "fail":
			r.Failed(errors.New("root failed\ndetails"))
		case "hang":
			r.Hung("node/pods is stuck")
		case "close":
			r.Close()
		case "panic":
			panic("boom\xff")
		case "fatal":
			new(sync.Mutex).Unlock()
		case "kill":
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
		}
	}
}

// An exit is counted by the next agent, so each case ends with one more start of v1. message is a part of the last
// crash's message, and report a part of the crash report file. A kill does not count if it was evidently deliberate:
// the agent was stopping, its PID file was removed, or another release replaced it. A reboot or a damaged record resets
// the history. The panic's invalid byte \xff is recorded as "?".
func TestOnlyUnplannedExitsCount(t *testing.T) {
	type counts = map[Cause]int
	for name, c := range map[string]struct {
		agents          string // the steps of each process, separated by commas
		want            counts
		message, report string
	}{
		"a panic":                     {"v1 up panic", counts{Panic: 1}, "panic: boom?", "actAsAgent"},
		"a fatal error":               {"v1 up fatal", counts{Panic: 1}, "fatal error", "Unlock"},
		"a failed component":          {"v1 up fail stop close", counts{Failure: 1}, "root failed", "details"},
		"a hang while stopping":       {"v1 up stop hang", counts{Hung: 1}, "node/pods is stuck", "actAsAgent"},
		"a panic after a failure":     {"v1 up fail panic", counts{Panic: 1}, "boom", "boom"},
		"a panic while stopping":      {"v1 up stop panic", counts{Panic: 1}, "boom", "boom"},
		"a panic of another version":  {"v2 panic", counts{Panic: 1}, "boom", "trouped v2"},
		"a kill keeps the last panic": {"v1 up panic, v1 up kill", counts{Panic: 1, Killed: 1}, "", "boom"},
		"kills during start-up":       {agents: "v1 kill, v1 up kill, v1 kill", want: counts{Killed: 3}},
		"restarts keep the count":     {agents: "v1 up kill, v1 up close, v2 up close", want: counts{Killed: 1}},
		"an orderly exit":             {agents: "v1 up close"},
		"a stop that times out":       {agents: "v1 up stop kill"},
		"a hung agent is stopped":     {agents: "v1 up close, v1 up down kill"},
		"a rollback":                  {agents: "v1 up close, v2 up kill"},
		"a downgrade and return":      {agents: "v1 up close, up"},
		"a rollback and return":       {agents: "up, v1 up kill, up"},
		"a power failure":             {agents: "v1 up other-boot kill"},
		"a damaged record":            {agents: "v1 up damage kill, v1 up kill", want: counts{Killed: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for steps := range strings.SplitSeq(c.agents+", v1", ",") {
				out, err := exec.Command(os.Args[0], append([]string{agentCommand, dir}, strings.Fields(steps)...)...).CombinedOutput()
				t.Logf("%s: %v\n%s", steps, err, out)
			}
			r := &Recorder{dirs: agentdirs.Dirs{Data: dir, Run: dir}}
			last, err := r.load()
			if h := last.History; err != nil || !maps.Equal(h.Counts, c.want) || !strings.Contains(h.Last.Message, c.message) {
				t.Errorf("got %+v, %v; want %v and the message %q", h, err, c.want, c.message)
			}
			report, err := os.ReadFile(r.dirs.CrashReport())
			if (err == nil) != (c.report != "") || !strings.Contains(string(report), c.report) {
				t.Errorf("got the report %q, %v; want %q", report, err, c.report)
			}
			if info, err := os.Stat(r.dirs.CrashReport()); err == nil && info.Mode() != 0o600 {
				t.Errorf("the report has the mode %v, want 0600", info.Mode())
			}
		})
	}
}

// A crash loop is three crashes within an hour, and ends after ten minutes without one. Negative ages occur when the
// clock is set back. The hour counts back from the last crash, so 65 and 9 minutes ago are within it.
func TestACrashLoopBeginsAndEnds(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		minutesAgo []int
		want       bool
	}{
		{nil, false},
		{[]int{1, 0}, false},
		{[]int{2, 1, 0}, true},
		{[]int{65, 30, 9}, true},
		{[]int{12, 11, 10}, false},
		{[]int{61, 1, 0}, false},
		{[]int{-100, -101, -102}, false},
	} {
		var h History
		for _, minutes := range c.minutesAgo {
			h.add(Crash{Time: now.Add(-time.Duration(minutes) * time.Minute), Cause: Killed})
		}
		if got := h.IsLooping(now); got != c.want {
			t.Errorf("crashes %v minutes ago: IsLooping = %t, want %t", c.minutesAgo, got, c.want)
		}
	}
}
