//go:build integration && long

package network_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/hostsoftware"
)

// The usual rules of Docker, Tailscale and wg-quick do not break pod traffic, so the diagnostic commands "doctor"
// and "why" must not blame them. A rule that does block or divert that traffic must be named.
func TestDoctorAndWhyNameOnlyTheRulesThatWin(t *testing.T) {
	t.Parallel()
	lan := lab.NewSwitch(t)
	h := lab.NewHost(t, lab.Options{Switch: lan, Settings: lab.SlowFailureDetection})
	h.Up()
	h.LoadImages("troupe-test")
	svc := e2e.DeployService(t, h, "web", "ports: [{port: 80, targetPort: 8080}]")
	setup := hostsoftware.Setup{LAN: []netip.Prefix{netip.PrefixFrom(h.Addr, lan.Prefix.Bits())}}
	for _, p := range []hostsoftware.Program{hostsoftware.Docker, hostsoftware.Tailscale, hostsoftware.WGQuick} {
		p.Install(h, setup)
		defer p.Remove(h, setup)
	}
	// The node must still reach the Service. The zero address accepts any source.
	e2e.WaitSource(t, "the node", h.In, netip.MustParseAddrPort(svc.Spec.ClusterIP+":80"), netip.Addr{})
	expectDoctor := func(want string) {
		t.Helper()
		out, stderr, _ := h.TryTroupe("", "doctor", "--data-dir", h.Data, "--run-dir", h.Run)
		if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			t.Errorf("doctor does not report %q:\n%s%s", want, out, stderr)
		}
	}
	expectDoctor("no other program's rule")

	// This is wg-quick's documented kill switch. 10.0.0.0/8 covers the pod and Service ranges, and table 52 is
	// Tailscale's.
	const killSwitch = "OUTPUT ! -o wg0 -m mark ! --mark 51820 -m addrtype ! --dst-type LOCAL -j REJECT"
	for _, c := range []struct{ add, remove, want string }{
		{"iptables -I " + killSwitch, "iptables -D " + killSwitch, "ip filter OUTPUT"},
		{"iptables -I FORWARD -d 10.0.0.0/8 -j DROP", "iptables -D FORWARD -d 10.0.0.0/8 -j DROP", "ip filter FORWARD"},
		{"ip rule add priority 5 to 10.0.0.0/8 table 52", "ip rule delete priority 5", "routing rule 5"},
	} {
		h.Exec("sh", "-c", c.add)
		expectDoctor(c.want)
		e2e.WaitOutput(t, h, c.want, "why", "node", h.Name)
		h.Exec("sh", "-c", c.remove)
	}
}
