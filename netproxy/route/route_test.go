//go:build integration

package route_test

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/vishvananda/netns"

	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/netproxy/route"
	"github.com/troupe-sh/troupe/netproxy/suite"
)

// namespacePath returns a path by which another process can open a namespace.
func namespacePath(ns netns.NsHandle) string {
	return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), int(ns))
}

// sh runs a script in a namespace and returns its output.
func sh(t testing.TB, ns netns.NsHandle, script string, arg ...any) string {
	t.Helper()
	out, err := exec.Command("nsenter", "--net="+namespacePath(ns), "sh", "-ec", fmt.Sprintf(script, arg...)).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", fmt.Sprintf(script, arg...), err, out)
	}
	return string(out)
}

func open(t testing.TB, ns netns.NsHandle) *route.Routes {
	t.Helper()
	r, err := route.Open(int(ns))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Close)
	return r
}

// The kernel's routes must pass the same contract tests as the fake. The callbacks act as another program that changes
// them. "proto 117" marks this package's routes, and "proto 116" those of package sandbox.
func TestSuite(t *testing.T) {
	suite.RunRoutes(t, func(t *testing.T) suite.RoutesSubject {
		ns := suite.NewNS(t)
		// A pod's link and the routes of other programs must survive every test.
		sh(t, ns, `ip link set lo up
			ip addr add 10.64.0.1/32 dev lo
			ip link add eth0 type bridge
			ip addr add 192.0.2.1/24 dev eth0
			ip link set eth0 up
			ip route add default via 192.0.2.254
			ip link add trp0123456789ab type bridge
			ip link set trp0123456789ab up
			ip route add 10.64.0.2 dev trp0123456789ab proto 116
			ip route add 10.99.0.0/16 via 192.0.2.9 proto static
			ip route add unreachable 10.64.0.0/10 proto 116 metric 65536`)
		others := func() string {
			return sh(t, ns, "ip -4 route show table all | grep -v 'proto 117'; ip -4 -br addr; ip -o link | cut -d' ' -f2 | grep -v %s", pathset.TunnelName)
		}
		before := others()
		t.Cleanup(func() {
			sh(t, ns, "ip link del %s 2>/dev/null || true; ip link set eth0 mtu 1500", pathset.TunnelName)
			if after := others(); after != before {
				t.Errorf("the routes and links of other programs changed to:\n%s\nfrom:\n%s", after, before)
			}
		})
		return suite.RoutesSubject{
			Routes:      open(t, ns),
			RemoveRoute: func(t *testing.T, pods netip.Prefix) { sh(t, ns, "ip route del %v proto 117", pods) },
			LeadRoute: func(t *testing.T, pods netip.Prefix, via netip.Addr) {
				sh(t, ns, "ip route replace %v via %v proto 117", pods, via)
			},
			RemoveTunnel: func(t *testing.T) { sh(t, ns, "ip link del %s", pathset.TunnelName) },
			StopTunnel:   func(t *testing.T) { sh(t, ns, "ip link set %s down", pathset.TunnelName) },
			RemoveEnd: func(t *testing.T, end pathset.MAC) {
				sh(t, ns, "bridge fdb del %v dev %s", end, pathset.TunnelName)
			},
			LeadEnd: func(t *testing.T, end pathset.MAC, to netip.Addr) {
				sh(t, ns, "bridge fdb replace %v dst %v dev %s", end, to, pathset.TunnelName)
			},
			RemoveHop: func(t *testing.T, hop netip.Addr) {
				sh(t, ns, "ip neigh del %v dev %s", hop, pathset.TunnelName)
			},
			SetMTU: func(t *testing.T, mtu int) { sh(t, ns, "ip link set eth0 mtu %d", mtu) },
		}
	})
}

// suite.Link describes eth0 with 192.0.2.1/24. So b gets a direct route, and c one through the VXLAN tunnel.
func TestRemoveKeepsForeignRoutes(t *testing.T) {
	ns := suite.NewNS(t)
	sh(t, ns, `ip link set lo up
		ip link add eth0 type bridge
		ip addr add 192.0.2.1/24 dev eth0
		ip link set eth0 up
		ip route add 10.99.0.0/16 via 192.0.2.9 proto static`)
	before := sh(t, ns, "ip -4 route show table all; ip -o link | cut -d' ' -f2")
	r := open(t, ns)
	want := pathset.For(
		pathset.Machine{Name: "a", Addr: netip.MustParseAddr("192.0.2.1"), Pods: netip.MustParsePrefix("10.64.0.0/24")},
		[]pathset.Machine{
			{Name: "b", Addr: netip.MustParseAddr("192.0.2.2"), Pods: netip.MustParsePrefix("10.64.1.0/24")},
			{Name: "c", Addr: netip.MustParseAddr("198.51.100.2"), Pods: netip.MustParsePrefix("10.64.2.0/24")},
		}, []pathset.Link{suite.Link}).Paths
	if err := r.Change(t.Context(), pathset.Diff(pathset.None(), want)); err != nil {
		t.Fatal(err)
	}
	if got := sh(t, ns, "ip route; ip -br link"); strings.Count(got, "proto 117") != 2 || !strings.Contains(got, pathset.TunnelName) {
		t.Fatalf("before Remove, want two routes and the tunnel, got:\n%s", got)
	}
	inNamespace(t, ns, func() {
		if err := route.Remove(); err != nil {
			t.Error(err)
		}
	})
	if after := sh(t, ns, "ip -4 route show table all; ip -o link | cut -d' ' -f2"); after != before {
		t.Errorf("after Remove:\n%s\nwas:\n%s", after, before)
	}
}

// Nodes report their own addresses, so an address can be unusable.
func TestAFailedRouteBlocksNoOtherRoute(t *testing.T) {
	ns := suite.NewNS(t)
	sh(t, ns, `ip link set lo up
		ip addr add 10.64.0.1/32 dev lo
		ip link add eth0 type bridge
		ip addr add 192.0.2.1/24 dev eth0
		ip link set eth0 up`)
	r := open(t, ns)
	others := []pathset.Machine{{Name: "a", Addr: netip.MustParseAddr("192.0.2.255"), Pods: netip.MustParsePrefix("10.64.1.0/24")}}
	for n := byte(2); n < 20; n++ {
		others = append(others, pathset.Machine{Name: fmt.Sprint("b", n), Addr: netip.AddrFrom4([4]byte{192, 0, 2, n}), Pods: netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 64, n, 0}), 24)})
	}
	want := pathset.For(pathset.Machine{Name: "self", Addr: netip.MustParseAddr("192.0.2.1"), Pods: netip.MustParsePrefix("10.64.0.0/24")}, others, []pathset.Link{suite.Link}).Paths
	if err := r.Change(t.Context(), pathset.Diff(pathset.None(), want)); err == nil {
		t.Error("Change accepted a route via the broadcast address")
	}
	if got := strings.Count(sh(t, ns, "ip route"), "proto 117"); got != len(others)-1 {
		t.Errorf("got %d routes, want %d", got, len(others)-1)
	}
}

// inNamespace runs f on a thread in the namespace.
func inNamespace(t testing.TB, ns netns.NsHandle, f func()) {
	t.Helper()
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // and never unlocked: the thread ends with the goroutine
		if err := netns.Set(ns); err != nil {
			t.Error(err)
			return
		}
		f()
	}()
	<-done
}
