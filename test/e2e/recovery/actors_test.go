//go:build integration

package recovery_test

import (
	"errors"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The agent's components are actors in a supervision tree, and "troupe actors restart" crashes one. When the
// scheduler crashes too often, the failure escalates and its parent restarts once. Scheduling must work
// afterwards, and the running pod must be untouched.
func TestARestartLimitIsExceeded(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "troupe-test")
	h.TroupeIn(e2e.RCManifest("web", 1, "troupe-test"), "apply", "-f", "-")
	before := e2e.Identities(e2e.WaitReady(t, h, "web", 1))
	const child, parent = "control/controllers/scheduler", "control/controllers"
	for range 20 { // an upper bound: the loop ends when the failure escalates
		if e2e.Actors(t, h)[parent].Restarts > 0 {
			break
		}
		n := e2e.Actors(t, h)[child].Restarts
		h.Troupe("actors", "restart", child)
		lab.Eventually(t, e2e.Timeout, "the scheduler or its group was restarted", func() error {
			now := e2e.Actors(t, h)
			if now[child].Restarts == n && now[parent].Restarts == 0 {
				return errors.New("not yet")
			}
			return nil
		})
	}
	if a := e2e.Actors(t, h)[parent]; a.Restarts != 1 || a.LastFailure == "" {
		t.Errorf("%s is %+v, want one restart with its cause", parent, a)
	}
	h.Troupe("scale", "rc", "web", "--replicas=2")
	for name, l := range e2e.Identities(e2e.WaitReady(t, h, "web", 2)) {
		if b, ok := before[name]; ok && b != l {
			t.Errorf("pod %s was %+v, is %+v", name, b, l)
		}
	}
}
