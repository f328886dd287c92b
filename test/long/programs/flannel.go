package main

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/test/lab"
)

// startWithoutNetwork starts two servers and a worker that wait for a CNI add-on. Their switch
// drops packets from pod addresses, so pods on different nodes need the add-on's tunnel.
func startWithoutNetwork(dualStack bool) func(lab.TB) []*lab.Host {
	return func(t lab.TB) []*lab.Host {
		var flags []string
		if dualStack {
			flags = lab.DualStackFlags
		}
		c := lab.NewClusterWithoutConsul(t, flags...)
		c.Settings = lab.SlowElections
		if dualStack {
			c.Net.EnableIPv6()
		}
		c.Net.Confine()
		c.StartWithCNI(2, 1)
		return c.Hosts
	}
}

// flannel checks that nodes wait for a pod network, and that Troupe's features work on Flannel's.
func flannel(s site) {
	for _, h := range s.hosts {
		s.eventually(h.Name+" reports the missing network", func() error {
			ready := s.field(`{range .status.conditions[?(@.type=="Ready")]}{.status} {.message}{end}`, "node/"+h.Name)
			return has("False ", "NetworkPluginNotReady", "/etc/cni/net.d")([]byte(ready))
		})
	}
	n := podNetwork{site: s, client: lab.NewHost(s.t, lab.Options{Switch: s.Options.Switch})}
	n.createPods() // they wait for the network
	lab.InstallFlannel(s.t, s.hosts)
	s.Troupe("wait", "pods", "--all", "--for", "condition=Ready", "--timeout", waitTimeout.String())

	for _, h := range s.hosts {
		ranges := strings.Fields(s.field("{.spec.podCIDRs[*]}", "node/"+h.Name))
		for i, addr := range n.podIPs(serverOn(h)) {
			if !netip.MustParsePrefix(ranges[i]).Contains(addr) {
				s.t.Fatalf("the pod on %s has the address %s, outside the node's ranges %v", h.Name, addr, ranges)
			}
			if h.Name == s.Name {
				continue
			}
			s.eventually("Flannel routes to "+addr.String(), func() error {
				if route := s.Exec("ip", "route", "get", addr.String()); !slices.ContainsFunc(strings.Fields(route), isFlannelLink) {
					return fmt.Errorf("the route is %s", route)
				}
				return nil
			})
		}
	}
	n.check()
}

func isFlannelLink(name string) bool { return name == "flannel.1" || name == "flannel-v6.1" }
