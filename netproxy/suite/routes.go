package suite

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// RoutesSubject is the implementation under test. It starts without routes, on a host that has [Link].
type RoutesSubject struct {
	Routes netproxy.Routes
	// These functions simulate changes by another program.
	RemoveRoute  func(t *testing.T, pods netip.Prefix)
	LeadRoute    func(t *testing.T, pods netip.Prefix, via netip.Addr) // sets a route over Link, marked as Troupe's
	RemoveTunnel func(t *testing.T)
	StopTunnel   func(t *testing.T)                                 // sets its link down
	RemoveEnd    func(t *testing.T, end pathset.MAC)                // deletes an FDB entry
	LeadEnd      func(t *testing.T, end pathset.MAC, to netip.Addr) // sets an FDB entry
	RemoveHop    func(t *testing.T, hop netip.Addr)                 // deletes a neighbour entry
	SetMTU       func(t *testing.T, mtu int)                        // of Link
}

// Link is the only link of the host under test.
var Link = pathset.Link{Name: "eth0", MTU: 1500, Prefixes: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/24")}, Default: true}

var self = pathset.Machine{Name: "self", Addr: netip.MustParseAddr("192.0.2.1"), Pods: netip.MustParsePrefix("10.64.0.0/24")}

// onLinkNode returns a node on the same link as self.
func onLinkNode(n int) pathset.Machine {
	return pathset.Machine{Name: fmt.Sprint("near", n), Addr: netip.AddrFrom4([4]byte{192, 0, 2, byte(n)}), Pods: netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 64, byte(n), 0}), 24)}
}

// tunnelledNode returns a node in another subnet than self.
func tunnelledNode(n int) pathset.Machine {
	return pathset.Machine{Name: fmt.Sprint("far", n), Addr: netip.AddrFrom4([4]byte{198, 51, 100, byte(n)}), Pods: netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 65, byte(n), 0}), 24)}
}

// RunRoutes runs the suite of netproxy.Routes.
func RunRoutes(t *testing.T, subject func(t *testing.T) RoutesSubject) {
	ctx := context.Background()
	desired := func(others ...pathset.Machine) pathset.Paths {
		return pathset.For(self, others, []pathset.Link{Link}).Paths
	}
	read := func(t *testing.T, s RoutesSubject) pathset.Paths {
		t.Helper()
		p, err := s.Routes.Read(ctx)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	// reconcile applies the difference from the current paths to want, and verifies the result.
	reconcile := func(t *testing.T, s RoutesSubject, want pathset.Paths) {
		t.Helper()
		c := pathset.Diff(read(t, s), want)
		if err := s.Routes.Change(ctx, c); err != nil {
			t.Fatalf("%v: %+v", err, c)
		}
		if d := cmp.Diff(want.String(), read(t, s).String()); d != "" {
			t.Fatalf("paths after Change (-want +got):\n%s", d)
		}
	}
	for name, test := range map[string]func(t *testing.T, s RoutesSubject){
		"a new host has one link and no routes": func(t *testing.T, s RoutesSubject) {
			links, err := s.Routes.Links(ctx)
			if err != nil {
				t.Fatal(err)
			}
			if d := cmp.Diff([]pathset.Link{Link}, links, cmp.Comparer(func(a, b netip.Prefix) bool { return a == b })); d != "" {
				t.Errorf("links (-want +got):\n%s", d)
			}
			if got := read(t, s).String(); got != "" {
				t.Errorf("got paths %s, want none", got)
			}
		},
		"Read returns what Change has written": func(t *testing.T, s RoutesSubject) {
			seed := rand.Uint64()
			t.Logf("seed %d", seed)
			r := rand.New(rand.NewPCG(seed, 0))
			nodes := map[string]pathset.Machine{}
			for range 60 {
				m := onLinkNode(2 + r.IntN(4))
				if r.IntN(2) == 0 {
					m = tunnelledNode(2 + r.IntN(4))
				}
				switch _, ok := nodes[m.Name]; {
				case ok && r.IntN(2) == 0:
					delete(nodes, m.Name)
				default:
					if r.IntN(3) == 0 { // the node's address changes
						m.Addr = netip.AddrFrom4([4]byte{203, 0, 113, m.Addr.As4()[3]})
					}
					nodes[m.Name] = m
				}
				var others []pathset.Machine
				for _, o := range nodes {
					others = append(others, o)
				}
				reconcile(t, s, desired(others...))
			}
			reconcile(t, s, desired())
		},
		"a new local address re-creates the tunnel": func(t *testing.T, s RoutesSubject) {
			reconcile(t, s, desired(onLinkNode(2), tunnelledNode(2), tunnelledNode(3)))
			moved := desired(onLinkNode(2), tunnelledNode(2), tunnelledNode(3))
			moved.Tunnel.Local, moved.Tunnel.MTU = netip.Addr{}, 1400
			reconcile(t, s, moved)
		},
		"changes by another program are repaired": func(t *testing.T, s RoutesSubject) {
			want := desired(onLinkNode(2), onLinkNode(3), tunnelledNode(2), tunnelledNode(3))
			reconcile(t, s, want)
			for what, tamper := range map[string]func(){
				"route deleted":                        func() { s.RemoveRoute(t, onLinkNode(2).Pods) },
				"route with the wrong next hop":        func() { s.LeadRoute(t, onLinkNode(2).Pods, onLinkNode(3).Addr) },
				"extra route":                          func() { s.LeadRoute(t, onLinkNode(9).Pods, onLinkNode(9).Addr) },
				"tunnel route deleted":                 func() { s.RemoveRoute(t, tunnelledNode(2).Pods) },
				"tunnel deleted":                       func() { s.RemoveTunnel(t) },
				"tunnel set down":                      func() { s.StopTunnel(t) },
				"FDB entry deleted":                    func() { s.RemoveEnd(t, pathset.EndOf(tunnelledNode(2).Addr)) },
				"FDB entry with the wrong destination": func() { s.LeadEnd(t, pathset.EndOf(tunnelledNode(2).Addr), tunnelledNode(3).Addr) },
				"extra FDB entry":                      func() { s.LeadEnd(t, pathset.EndOf(tunnelledNode(9).Addr), tunnelledNode(9).Addr) },
				"neighbour entry deleted":              func() { s.RemoveHop(t, pathset.Hop(tunnelledNode(2).Pods)) },
			} {
				tamper()
				if pathset.Diff(read(t, s), want).Empty() {
					t.Errorf("%s: Read does not show the change", what)
				}
				reconcile(t, s, want)
			}
		},
		"Watch reports changes by another program": func(t *testing.T, s RoutesSubject) {
			reconcile(t, s, desired(onLinkNode(2), tunnelledNode(2)))
			for what, tamper := range map[string]func(){
				"route deleted":     func() { s.RemoveRoute(t, onLinkNode(2).Pods) },
				"FDB entry deleted": func() { s.RemoveEnd(t, pathset.EndOf(tunnelledNode(2).Addr)) },
				"tunnel deleted":    func() { s.RemoveTunnel(t) },
				"link MTU changed":  func() { s.SetMTU(t, 1400) },
			} {
				reconcile(t, s, desired(onLinkNode(2), tunnelledNode(2)))
				notified := make(chan struct{}, 100)
				stop, err := s.Routes.Watch(func() { notified <- struct{}{} })
				if err != nil {
					t.Fatal(err)
				}
				tamper()
				select {
				case <-notified:
				case <-time.After(3 * time.Minute):
					t.Errorf("%s: Watch did not report the change", what)
				}
				stop()
			}
		},
		"a route over a missing link is rejected": func(t *testing.T, s RoutesSubject) {
			p := desired(onLinkNode(2))
			p.Routes[onLinkNode(2).Pods] = pathset.Route{Link: "eth9", Via: onLinkNode(2).Addr, Src: pathset.Hop(self.Pods)}
			if err := s.Routes.Change(ctx, pathset.Diff(pathset.None(), p)); err == nil {
				t.Error("Change succeeded, want an error")
			}
		},
		"a route with an unreachable next hop is rejected": func(t *testing.T, s RoutesSubject) {
			p := desired(onLinkNode(2))
			p.Routes[onLinkNode(2).Pods] = pathset.Route{Link: "eth0", Via: netip.MustParseAddr("198.51.100.1"), Src: pathset.Hop(self.Pods)}
			if err := s.Routes.Change(ctx, pathset.Diff(pathset.None(), p)); err == nil {
				t.Error("Change succeeded, want an error")
			}
		},
	} {
		t.Run(name, func(t *testing.T) { test(t, subject(t)) })
	}
}
