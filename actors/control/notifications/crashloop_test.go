package notifications

import (
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api/problem"
)

func TestALeaderReportsItsOwnCrashLoopOnce(t *testing.T) {
	w := newWorld(t, "ops")
	w.problems["n1"] = problem.Problem{ID: "n1", Object: w.node("n1"), Severity: warning, Code: problem.AgentCrashLoop}
	for range 10 {
		w.run(10 * time.Second)
		w.changeLeader()
	}
	w.expect("ops", "WARNING: node n1")

	clear(w.problems)
	w.run(5 * time.Minute)
	w.expect("ops", "RESOLVED: node n1")
}
