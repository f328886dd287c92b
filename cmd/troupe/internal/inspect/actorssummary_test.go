package inspect

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/troupe-sh/troupe/messages"
)

// actorsWithPods returns a node's actors, the supervised components of its agent: six fixed ones, and for each pod its
// own and its container's. The last one is a container's.
func actorsWithPods(node string, pods int) (all []*messages.Actor) {
	add := func(path, kind string) {
		all = append(all, &messages.Actor{Node: node, Path: path, Kind: kind, State: actorRunning})
	}
	for _, path := range []string{"control", "control/controllers", "control/controllers/services", "node", "node/pods"} {
		add(path, path)
	}
	add("control/controllers/services/default.web", "control/controllers/services/*")
	for i := range pods {
		add(fmt.Sprintf("node/pods/default.web-%d", i), "node/pods/*")
		add(fmt.Sprintf("node/pods/default.web-%d/nginx", i), containerKind)
	}
	return all
}

func summaryOf(t *testing.T, opts actorsOptions, actors []*messages.Actor) string {
	t.Helper()
	var out strings.Builder
	if err := printActorSummary(&out, opts, actors); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// A family is a supervisor with one child per object, such as node/pods. "troupe actors" shows its children in one row,
// and lists only the failed or restarted ones separately. The rows control and node count all fixed actors of their
// tree, including the root. NAMES omits the root, and lists as many names as fit into 36 characters.
func TestSummaryFoldsFamilies(t *testing.T) {
	actors := actorsWithPods("n1", 3)
	last := actors[len(actors)-1]
	last.State, last.Restarts, last.LastFailure = "Failed", 5, "boom"
	want := `SUPERVISOR     ACTORS                RESTARTS   NAMES
control        3 Running             0          controllers, services
  services     1 Running             0          default.web
node           2 Running             0          pods
  pods         3 Running             0          default.web-0, default.web-1, ...
    each pod   1 Failed, 2 Running   5          nginx

Actors on node n1: 1 Failed, 11 Running

FAILED OR RESTARTED             STATE    RESTARTS   LAST FAILURE
node/pods/default.web-2/nginx   Failed   5          boom
`
	if d := cmp.Diff(want, summaryOf(t, actorsOptions{}, actors)); d != "" {
		t.Error(d)
	}
}

// Each node has 1,006 actors, and all 2,012 have restarted. The summary lists summaryFailureRows (8) of them, starting
// with the failed one, and counts the other 2,004.
func TestSummaryOfManyFailuresFitsOneScreen(t *testing.T) {
	actors := append(actorsWithPods("n1", 500), actorsWithPods("n2", 500)...)
	for _, a := range actors {
		a.Restarts, a.LastFailure = 1, "boom"
	}
	actors[len(actors)-1].State = "Failed"
	out := summaryOf(t, actorsOptions{allNodes: true}, actors)
	for _, want := range []string{"on 2 nodes: 1 Failed, 2011 Running", "LAST FAILURE\nn2:node/pods/default.web-499/nginx", "and 2004 more"} {
		if !strings.Contains(out, want) {
			t.Errorf("missing %q in:\n%s", want, out)
		}
	}
	if lines := strings.Count(out, "\n"); lines > 24 {
		t.Errorf("%d lines, want at most 24", lines)
	}
}
