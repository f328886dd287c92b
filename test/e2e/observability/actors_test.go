//go:build integration

package observability_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

// "troupe actors" lists the agent's supervised components. The tree "control" has the registry, which orders API
// writes, and the scheduler. The tree "node" runs pods. Each workload and pod has an actor named NAMESPACE.NAME. Ten is
// only a loose lower bound for their number.
func TestActorsAreShown(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	h.TroupeIn(e2e.RCManifest("web", 1, "troupe-test"), "apply", "-f", "-")
	p := e2e.WaitReady(t, h, "web", 1)[0]
	out := h.Troupe("actors")
	for _, want := range []string{"control", "registry", "scheduler", "node", h.Namespace + ".web", h.Namespace + "." + p.Name} {
		if !strings.Contains(out, want) {
			t.Errorf("no %s in:\n%s", want, out)
		}
	}
	var all struct{ Items []e2e.Actor }
	if err := json.Unmarshal([]byte(h.Troupe("actors", "-o", "json")), &all); err != nil || len(all.Items) < 10 {
		t.Errorf("-o json: %d actors, %v", len(all.Items), err)
	}
}
