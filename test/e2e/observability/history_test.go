//go:build integration

package observability_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// A user scales down and deletes a Deployment. After an agent restart and a change of leader, both other
// servers still report the author.
func TestTheHistoryTellsWhoDidIt(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 3, 0) // three servers and no workers
	leader := c.Leader(c.Hosts[0])
	ann := filepath.Join(t.TempDir(), "ann.kubeconfig")
	leader.Troupe("credential", "create", "--user", "ann", "--group", "system:masters", ann)
	leader.Troupe("create", "deployment", "web", "--image=absent.invalid/web", "--replicas=2")
	lab.Eventually(t, e2e.Timeout, "the deployment has its pods", func() error {
		if out := leader.Troupe("get", "deployment", "web", "-o", "jsonpath={.status.replicas}"); out != "2" {
			return fmt.Errorf("it has %q", out)
		}
		return nil
	})
	before := time.Now()
	leader.Troupe("--credential", ann, "scale", "deployment/web", "--replicas=1")
	leader.Troupe("--credential", ann, "delete", "deployment/web")

	var rest []*lab.Host
	for _, h := range c.Hosts {
		if h != leader {
			rest = append(rest, h)
		}
	}
	rest[0].Kill()
	rest[0].Up()
	lab.Eventually(t, e2e.Timeout, "all servers vote", func() error { return c.Voters(leader, 3) })
	leader.Kill()
	for _, h := range rest {
		lab.Eventually(t, e2e.Timeout, h.Name+" tells who it was", func() error {
			out, said, code := h.TryTroupe("", "history", "deploy/web", "--spec")
			// An author is shown as "USER (FIELD-MANAGER) on SERVER". A client of the agent's unix socket is root.
			want := []string{"root (kubectl-create) on " + leader.Name, "created", "ann (troupe) on ", "spec.replicas: 2 → 1", "deleted"}
			for rest := out; len(want) > 0; want = want[1:] {
				_, after, found := strings.Cut(rest, want[0])
				if !found {
					return fmt.Errorf("exit code %d, no %q in its place: %s%s", code, want[0], out, said)
				}
				rest = after
			}
			return nil
		})
		// --at reads an object as it was at that time.
		was := h.Troupe("get", "deploy", "web", "--at", before.Format(time.RFC3339Nano), "-o", "jsonpath={.spec.replicas}")
		if was != "2" {
			t.Errorf("%s: it had %q replicas", h.Name, was)
		}
	}
}
