package builtin

import (
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/api/ingressapi"
)

// Without an ipStrategy, a new cluster checks a trusted proxy's own address, as Traefik does. An upgraded cluster
// checks the client's, and its warning announces the difference.
func TestOnlyAnAllowListWithoutAStrategyGetsAWarning(t *testing.T) {
	const newCluster, upgradedCluster = true, false
	m := &ingressapi.Middleware{}
	if got := allowListWarning(m, newCluster); got != "" {
		t.Errorf("without an allowlist: got %q", got)
	}
	m.Spec.IPAllowList = &ingressapi.IPAllowList{SourceRange: []string{"10.0.0.0/8"}}
	for standard, want := range map[bool]string{newCluster: "an allowlist without", upgradedCluster: "in new clusters"} {
		if got := allowListWarning(m, standard); !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want the prefix %q", got, want)
		}
	}
	m.Spec.IPAllowList.IPStrategy.Depth = 1
	if got := allowListWarning(m, newCluster); got != "" {
		t.Errorf("with a strategy: got %q", got)
	}
}
