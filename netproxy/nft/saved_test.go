//go:build integration

package nft_test

import (
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/netproxy/addrtest"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/runtime/container"
)

// Administrators save "nft list ruleset" and load it later, which brings back an outdated copy of Troupe's tables. The
// agent must replace that copy. A lab (forward_test.go) is a node with pods, in network namespaces. plan.Repair returns
// the change from the kernel's rules to the desired ones, and publish sets a pod's host ports. expectServer takes the
// client, the target, the expected server and the source address that it must see.

func (l *lab) listRuleset() string {
	l.t.Helper()
	out, err := runIn(l.host, "nft", "list", "ruleset")
	if err != nil {
		l.t.Fatalf("list the ruleset: %v: %s", err, out)
	}
	return string(out)
}

// saveRuleset returns a function that replaces the host's rules with the present ones.
func (l *lab) saveRuleset() (load func()) {
	file := filepath.Join(l.t.TempDir(), "nftables.conf")
	if err := os.WriteFile(file, []byte("flush ruleset\n"+l.listRuleset()), 0o600); err != nil {
		l.t.Fatal(err)
	}
	return func() { l.sh(l.host, "nft -f %s", file) }
}

func TestASavedServiceTableIsReplaced(t *testing.T) {
	addrtest.Run(t, func(t *testing.T, f addrtest.Family) {
		const old, current, client = "10.64.0.2", "10.64.0.3", "10.64.0.9"
		l := newLabOf(t, f, old, current, client)
		l.servePods()
		sticky := func(p *ruleset.Port) {
			p.Affinity = time.Hour
			withFrontend(serviceIP, 80)(p)
		}
		l.setService("web", sticky, old)
		l.expectServer(l.pods[client], serviceIP+":80", old, client)
		l.sh(l.host, "nft list ruleset | nft -c -f -") // fails if a listed client's backend differs from the kernel's
		load := l.saveRuleset()
		l.setService("web", sticky, current)
		load()

		change := l.plan.Repair(l.read())
		if got, want := len(change.Chains), len(l.plan.Wanted().Chains)-1; got != want { // all-ports has no rules
			t.Errorf("%d chains are rewritten, want all %d", got, want)
		}
		l.change(change)
		l.expectServer(l.pods[client], serviceIP+":80", current, client)
		if left := l.plan.Repair(l.read()); !left.Empty() {
			t.Errorf("a second repair still changes %+v", left)
		}
	})
}

func TestSavedHostPortsAreReplaced(t *testing.T) {
	const old, current = "10.64.0.2", "10.64.0.3"
	l := newLab(t, old, current)
	l.servePods()
	h, port := nft.NewHostPorts(int(l.host)), container.HostPort{Protocol: "TCP", HostPort: 81, ContainerPort: 8080}
	l.publish(h, "old", old, port)
	if err := h.Exclude([]netip.Addr{netip.MustParseAddr("192.0.2.99")}); err != nil {
		t.Fatal(err)
	}
	load := l.saveRuleset()

	load()
	l.publish(h, "current", current, port)
	l.expectServer(l.outside, nodeIP+":81", current, outsideIP)

	load()
	l.publishPod(h, container.Published{})
	if rules := l.listRuleset(); strings.Contains(rules, "troupe-hostports") {
		t.Errorf("without pods, the saved host ports remain:\n%s", rules)
	}
}
