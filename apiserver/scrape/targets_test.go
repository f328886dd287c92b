package scrape

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/cluster/discovery"
)

// Servers should give Prometheus the same targets, so that it scrapes each node once. "+proxy" marks a node that is
// scraped through a server, preferably the leader. "+state" marks the target for the metrics of objects, which needs a
// leader. "host" is the address that the client used.
// b has no public address. In the last two cases, a is therefore the proxy in its own list, and b lists itself as
// "host".
func TestTargetsFollowTheLeader(t *testing.T) {
	at := netip.MustParseAddrPort
	servers := []discovery.ServerEndpoint{
		{Node: "a", Internal: at("10.0.0.1:1"), Public: at("192.0.2.1:1")},
		{Node: "b", Internal: at("10.0.0.2:1")},
	}
	for _, c := range []struct {
		self, leader string
		addresses    addressType
		want         string // the targets of a, b and a worker
	}{
		{"a", "a", internalAddresses, "10.0.0.1:1+state 10.0.0.2:1 10.0.0.1:1+proxy"},
		{"b", "a", internalAddresses, "10.0.0.1:1+state 10.0.0.2:1 10.0.0.1:1+proxy"},
		{"a", "b", internalAddresses, "10.0.0.1:1 10.0.0.2:1+state 10.0.0.2:1+proxy"},
		{"b", "", internalAddresses, "10.0.0.1:1 10.0.0.2:1 10.0.0.2:1+proxy"},
		{"a", "b", publicAddresses, "192.0.2.1:1+state 192.0.2.1:1+proxy 192.0.2.1:1+proxy"},
		{"b", "b", publicAddresses, "192.0.2.1:1 host+state host+proxy"},
	} {
		config := Config{Node: c.self, Leader: func() string { return c.leader }}
		var got []string
		for _, group := range config.redundantTargets("host", serversAt(c.addresses, servers), []string{"a", "b", "worker"}) {
			text := group.Targets[0]
			if group.Labels[pathLabel] != "" {
				text += "+proxy"
			}
			if group.Labels[stateLabel] == "true" {
				text += "+state"
			}
			got = append(got, text)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestTargetsRejectAnUnknownAddressType(t *testing.T) {
	w := httptest.NewRecorder()
	Config{}.targets(w, httptest.NewRequest(http.MethodGet, "/metrics/targets?servers=all", nil))
	if w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), "use internal or public") {
		t.Errorf("got %d %s, want 400 and the valid values", w.Code, w.Body)
	}
}
