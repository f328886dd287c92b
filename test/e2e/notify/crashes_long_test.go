//go:build integration && long

package notify_test

import (
	"errors"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// Three crashes of the agent within an hour are a crash loop. SIGKILL counts as a crash, SIGABRT as a panic, and
// SIGTERM not at all. With the option Restart, the keeper, a helper process, starts the next agent. r is a webhook that
// records the notifications (notify_test.go).
func TestRepeatedCrashesAreReported(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{Restart: true})
	r := startReceiver(t, h)
	h.Troupe("notify", "add", "ops", receiverURL)
	restartWith := func(signals ...syscall.Signal) {
		t.Helper()
		for _, signal := range signals {
			old := h.PID()
			if err := syscall.Kill(old, signal); err != nil {
				t.Fatal(err)
			}
			lab.Eventually(t, e2e.Timeout, "the keeper restarts the agent", func() error {
				if h.PID() == old {
					return errors.New("the PID has not changed")
				}
				return nil
			})
		}
	}
	expectMetrics := func(samples ...string) {
		t.Helper()
		for _, sample := range samples {
			e2e.WaitOutput(t, h, "\ntroupe_agent_"+sample+"\n", "get", "--raw", "/metrics")
		}
	}

	restartWith(syscall.SIGKILL, syscall.SIGTERM, syscall.SIGKILL, syscall.SIGTERM)
	expectMetrics(`crashes_total{cause="killed"} 2`, "crash_looping 0")

	restartWith(syscall.SIGABRT)
	expectMetrics(`crashes_total{cause="panic"} 1`, "crash_looping 1")
	e2e.WaitOutput(t, h, "has crashed 3 times", "why", "-A")
	e2e.WaitOutput(t, h, "SIGABRT", "why", "node", h.Name)
	if m := r.waitMessage(t, notify.TypeProblem, h.Name); m.Code != problem.AgentCrashLoop {
		t.Errorf("got %+v, want a crash loop", m)
	}

	h.Troupe("create", "clusterrole", "nodes", "--verb=get,list", "--resource=nodes")
	h.Troupe("create", "clusterrolebinding", "ann", "--clusterrole=nodes", "--user=ann")
	e2e.WaitOutput(t, h, "has crashed 3 times", "why", "node", h.Name, "--as=ann")
	if out, _, _ := h.TryTroupe("", "why", "node", h.Name, "--as=ann", "-o", "json"); !strings.Contains(out, problem.AgentCrashLoop) || strings.Contains(out, "SIGABRT") {
		t.Errorf("a tenant must see the problem without the crash's message:\n%s", out)
	}

	// "troupe down" resets the counts, but keeps the last crash's report.
	h.Down()
	h.Up()
	expectMetrics(`crashes_total{cause="killed"} 0`, "crash_looping 0")
	if report, err := os.ReadFile(agentdirs.Dirs{Data: h.Data}.CrashReport()); err != nil || !strings.Contains(string(report), "goroutine ") {
		t.Errorf("the report has no stack trace: %.200s, %v", report, err)
	}
}
