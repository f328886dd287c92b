package notifications

import (
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api/problem"
)

// A problem must normally last a minute to be reported, but this leader restarts every 10 s. A crash loop is therefore
// reported on first sight, and later leaders must not repeat it. It is resolved after 2 minutes of absence. w.expect
// (world_test.go) checks the titles of the new messages at the webhook destination "ops".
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
