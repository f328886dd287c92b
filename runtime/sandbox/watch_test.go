//go:build integration

package sandbox_test

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Each setting, rule, route and address is removed in turn, and List must restore it.
// List returns the sandboxes, and also repairs the host's network. Table 116 has the host's route to cluster IPs.
func TestListRestoresEachPartOfTheHostNetwork(t *testing.T) {
	// open (sandbox_test.go) configures the test's network namespace with the pod range 10.77.0.0/16, the Service range
	// 10.96.0.0/16 and the DNS address 10.96.0.10. Each range has a last-resort route that rejects unused addresses.
	s := open(t, config(t))
	published := spec("published")
	published.HostPorts = []container.HostPort{{HostPort: 8099, ContainerPort: 80, Protocol: "TCP"}}
	run(t, s, published)
	show := func() string {
		t.Helper()
		out, err := exec.Command("sh", "-ec", `cat /proc/sys/net/ipv4/ip_forward; ip -4 rule; ip -4 addr show dev lo | grep -v valid_lft
			ip -4 route show table 116; ip -4 route | sort; nft -s list table ip troupe-hostports`).CombinedOutput()
		if err != nil {
			t.Fatalf("show the host's network: %v: %s", err, out)
		}
		return string(out)
	}
	before := show()
	for _, damage := range []string{
		"echo 0 >/proc/sys/net/ipv4/ip_forward",
		"ip rule del table 116",
		"ip route del unreachable 10.96.0.0/16 metric 65536",
		"ip route del unreachable 10.77.0.0/16 metric 65536",
		"ip route flush table 116",
		"ip addr del 10.96.0.10/32 dev lo",
		"nft delete table ip troupe-hostports",
		"nft flush chain ip troupe-hostports ports",
	} {
		if out, err := exec.Command("sh", "-ec", damage).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", damage, err, out)
		}
		if _, err := s.List(); err != nil {
			t.Error(err)
		}
		if after := show(); !strings.EqualFold(before, after) {
			t.Errorf("after %s, want the network restored to\n%sgot\n%s", damage, before, after)
		}
	}
}
