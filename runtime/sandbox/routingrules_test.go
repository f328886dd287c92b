//go:build integration

package sandbox_test

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/troupe-sh/troupe/runtime/sandbox"
	"github.com/troupe-sh/troupe/test/lab/hostsoftware"
)

// The node (podnetwork_test.go) has the addresses 10.77.0.1 and fd77:1::1. The cluster's pod ranges are 10.77.0.0/16
// and fd77:1::/56, and its Service ranges 10.96.0.0/16 and fd77:2::/112. Troupe marks its rules with protocol 116. The
// priorities 0, 32766 and 32767 are the kernel's own rules.

// testHost is the network namespace of the test process.
type testHost struct{ t *testing.T }

func (h testHost) Exec(name string, args ...string) string { return command(h.t, name, args...) }

// waitFor waits until a script's output contains want.
func (h testHost) waitFor(script, want string) {
	h.t.Helper()
	var got string
	err := wait.PollUntilContextTimeout(h.t.Context(), 10*time.Millisecond, 20*time.Second, true, func(context.Context) (bool, error) {
		got = h.Exec("sh", "-c", script+" 2>&1; true")
		return strings.Contains(got, want), nil
	})
	if err != nil {
		h.t.Fatalf("%s: got %q, want %q", script, got, want)
	}
}

// A VPN's routing rule sends all traffic to its tunnel. Troupe's rules for pods and Services (table 116) must precede
// it, whichever starts first, and return to the priority 32000 when the VPN is gone.
func TestClusterRoutesWinOverAVPN(t *testing.T) {
	setup := hostsoftware.Setup{LAN: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/24"), netip.MustParsePrefix("2001:db8::1/64")}}
	for _, vpn := range []hostsoftware.Program{hostsoftware.WGQuick, hostsoftware.Tailscale} {
		for _, vpnFirst := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s first=%t", vpn.Name, vpnFirst), func(t *testing.T) {
				h := testHost{t}
				if vpnFirst {
					vpn.Install(h, setup)
				}
				n := startNode(t, dualNetwork)
				if !vpnFirst {
					vpn.Install(h, setup)
				}
				defer func() {
					vpn.Remove(h, setup)
					h.waitFor("{ ip rule; ip -6 rule; } | cut -d: -f1 | xargs", "0 32000 32766 32767 0 32000 32766")
				}()
				h.waitFor("ip route get 10.96.0.5", "table 116 src 10.77.0.1")
				h.waitFor("ip route get fd77:2::5", "src fd77:1::1")
				// Unused pod addresses must be unreachable, and not leak into the tunnel.
				h.waitFor("ip route get 10.77.9.9", "No route to host")
				h.waitFor("ip route get fd77:1:0:9::9", "No route to host")
				h.waitFor("ip route get 203.0.113.9", "dev "+vpn.Tunnel)
				server := n.run(spec("a"))
				n.run(spec("b"))
				listen(t, n.Paths(spec("a")), ":80", "a")
				// "" connects from the host. The server responds with "a to CLIENT-IP".
				for _, from := range []string{"", "b"} {
					n.expectResponse(from, server.Addr, 80, "a to 10.77.0.")
					n.expectResponse(from, server.Addr6, 80, "a to fd77:1::")
				}
			})
		}
	}
}

// systemd-networkd makes these deletions when it restarts. The repair must not wait for the next List.
func TestDeletedRulesAndRoutesAreRestored(t *testing.T) {
	h := testHost{t}
	startNode(t, dualNetwork)
	h.Exec("sh", "-ec", "ip route delete unreachable 10.77.0.0/16; ip rule delete table 116")
	h.waitFor("ip route get 10.96.0.5", "table 116")
	h.waitFor("ip route", "unreachable 10.77.0.0/16")
	h.Exec("sh", "-ec", "ip -6 route delete unreachable fd77:1::/56; ip -6 rule delete table 116")
	h.waitFor("ip route get fd77:2::5", "table 116")
	h.waitFor("ip -6 route", "unreachable fd77:1::/56")
}

// want lists the priorities of Troupe's rules. The Service rule is normally at 32000, and the pod range needs one only
// to precede another program's catch-all. Rules that are specific, or have a priority below 10, stay first. To overtake
// a rule, Troupe uses its priority minus one.
func TestOnlyCatchAllRulesAreOvertaken(t *testing.T) {
	for rule, want := range map[string]string{
		"priority 100 table 7":                 "99 99",
		"priority 100 to 10.0.0.0/8 table 7":   "99 99",
		"priority 32500 table 7":               "32000 32499",
		"priority 9 table 7":                   "32000",
		"priority 100 to 10.77.0.0/16 table 7": "32000",
		"priority 100 from 192.0.2.1 table 7":  "32000",
		"priority 100 fwmark 1 table 7":        "32000",
	} {
		t.Run(rule, func(t *testing.T) {
			command(t, "sh", "-c", "ip rule add "+rule)
			t.Cleanup(func() { command(t, "sh", "-c", "ip rule delete "+rule) })
			open(t, config(t)).StopRepairs()
			priorities := func() string {
				return strings.TrimSpace(command(t, "sh", "-c", "ip rule | grep 'proto 116' | cut -d: -f1 | xargs"))
			}
			if got := priorities(); got != want {
				t.Errorf("got the priorities %q, want %q", got, want)
			}
			if err := sandbox.Teardown(); err != nil || priorities() != "" {
				t.Errorf("after Teardown: rules %q, error %v", priorities(), err)
			}
		})
	}
}
