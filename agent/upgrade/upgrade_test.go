package upgrade

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/messages"
)

// During a trial, a watchdog polls the upgraded agent. It keeps the release once the agent has been healthy for
// MinReady, or rolls back after Timeout. The verdict, "keep" or the error, must come exactly at the last observation.
// Here, MinReady takes three '+' in a row, and Timeout is reached at the sixth character. After that, an agent that has
// been healthy before may have lapses of less than 5 s in total, which do not restart the count for MinReady. That
// total includes the unhealthy seconds that lead up to Timeout: "++-----" has five, and "-----++n" has four after
// second 0, plus the 'n'.
func TestVerdicts(t *testing.T) {
	// One character per second. '+' is healthy, because host/consul had failed before; '-' is no response.
	observations := map[rune]*messages.Installation{
		'+': {RunningArchive: "new", FailedActors: []string{"host/consul"}},
		'o': {RunningArchive: "old"},
		'n': {RunningArchive: "new", Problem: "no leader"},
		'f': {RunningArchive: "new", FailedActors: []string{"node/ingress"}},
		'-': nil,
	}
	for history, want := range map[string]string{
		"--+++":      "keep",
		"-----+++":   "keep", // healthy just in time
		"++n+++":     "keep",
		"------":     "it does not respond",
		"oooooo":     "the old agent is still running",
		"-nnnnn":     "no leader",
		"-fffff":     "the actor node/ingress has failed",
		"++-++-----": "it does not respond",
		"++-----":    "it does not respond",
		"---++n+":    "keep", // an election after the timeout
		"--++nn+++":  "keep",
		"--++nn+nnn": "no leader", // lapses add up
		"-----++n":   "no leader",
	} {
		j := trialEvaluator{criteria: criteria{Archive: "new", Timeout: 5 * time.Second, MinReady: 2 * time.Second, FailedBefore: []string{"host/consul"}}}
		for i, o := range history {
			var callErr error
			if observations[o] == nil {
				callErr = errors.New("deadline exceeded")
			}
			keep, err := j.observe(time.Duration(i)*time.Second, observations[o], callErr)
			if last := i == len(history)-1; !last && (keep || err != nil) || last && keep != (want == "keep") || last && !keep && !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s, second %d: %t, %v; want %q at the end", history, i, keep, err, want)
			}
		}
	}
}

// The watchdog holds a lock while it runs. If it dies without a result, the installed release tells
// how the trial ended.
func TestATrialEndsWithItsWatchdog(t *testing.T) {
	d := trialDir(filepath.Join(t.TempDir(), "upgrade"))
	state := func(installed string) messages.Trial_State {
		return d.read(func() string { return installed }).GetState()
	}
	if d.watchdogRunning() || state("old") != messages.Trial_STATE_UNSPECIFIED {
		t.Error("there is a trial before any has begun")
	}
	lock, err := d.begin("/release", &messages.Trial{State: messages.Trial_RUNNING, Archive: "new"})
	if err != nil {
		t.Fatal(err)
	}
	if !d.watchdogRunning() || state("old") != messages.Trial_RUNNING {
		t.Error("the trial is not running")
	}
	if first, second := d.claimLaunch(7), d.claimLaunch(8); first != nil || !errors.Is(second, fs.ErrExist) || d.launchedPID() != 7 {
		t.Errorf("a release must get one attempt: %v, %v, process %d", first, second, d.launchedPID())
	}
	lock.Close()
	if d.watchdogRunning() || state("old") != messages.Trial_ROLLED_BACK || state("new") != messages.Trial_SUCCEEDED {
		t.Errorf("without a result from the watchdog, the link must decide: %v, %v", state("old"), state("new"))
	}
}

// The cause of a failed start is taken from the agent's log. The old agent's planned restart is no such cause.
func TestExitLine(t *testing.T) {
	restart := "level=INFO msg=x\ntrouped: " + lifecycle.RestartError("it is being upgraded").Error() + "\n"
	for log, want := range map[string]string{
		restart: "",
		restart + "panic: boom\n\ngoroutine 1 [running]:\npanic({0x1})\n": "panic: boom",
		restart + "trouped: unknown key":                                  "trouped: unknown key",
	} {
		if got := exitLine(log); got != want {
			t.Errorf("%q: %q, want %q", log, got, want)
		}
	}
}
