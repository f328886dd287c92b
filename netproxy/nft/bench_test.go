//go:build integration

package nft

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	vnl "github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// inNewNamespace runs f on a thread in a new network namespace.
func inNewNamespace(b *testing.B, f func(ns int)) {
	b.Helper()
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // and never unlocked: the thread ends with the goroutine
		ns, err := netns.New()
		if err != nil {
			b.Errorf("create a network namespace, which needs root: %v", err)
			return
		}
		defer ns.Close()
		f(int(ns))
	}()
	<-done
}

const endpointsEach = 10

// benchService returns Service number n with ten endpoints. turn, 0 or 1, selects the last endpoint's
// address.
func benchService(n, turn int) ruleset.Service {
	p := ruleset.Port{
		Name: fmt.Sprintf("%012x-default/s%d/tcp/80", n, n), Proto: ruleset.TCP,
		Fronts: []ruleset.Front{{Addr: ruleset.Addr{10, 96, byte(n >> 8), byte(n)}, Port: 80}},
	}
	for i := range endpointsEach {
		if i == endpointsEach-1 {
			i += turn
		}
		p.Any = append(p.Any, ruleset.Endpoint{Backend: ruleset.Backend{Addr: ruleset.Addr{10, byte(64 + i), byte(n >> 8), byte(n)}, Port: 8080}})
	}
	return ruleset.Service{Ports: []ruleset.Port{p}}
}

var benchEnv = ruleset.Env{Node: "n1", ServiceCIDR: netip.MustParsePrefix("10.96.0.0/16"), ClusterCIDR: netip.MustParsePrefix("10.64.0.0/10")}

// planOf returns the desired rules for that many Services. Repair(NewRules()) on the result is the change that writes
// them all to an empty table.
func planOf(b *testing.B, services int) *ruleset.Plan {
	b.Helper()
	p := ruleset.NewPlan(benchEnv, ruleset.NewRules())
	for n := range services {
		if _, _, err := p.Set(fmt.Sprint("default/s", n), benchService(n, 0)); err != nil {
			b.Fatal(err)
		}
	}
	return p
}

func change(b *testing.B, p *ruleset.Plan, turn int) ruleset.Change {
	b.Helper()
	c, _, err := p.Set("default/s0", benchService(0, turn))
	if err != nil {
		b.Fatal(err)
	}
	return c
}

// kernelTime returns the time that the kernel takes for a pre-encoded change, which is the lower bound for
// Change.
func kernelTime(b *testing.B, c ruleset.Change) time.Duration {
	b.Helper()
	batch, err := encodeBatch(func(conn *nftables.Conn) error { return New(0).encode(conn, c) })
	if err != nil {
		b.Fatal(err)
	}
	k, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if err != nil {
		b.Fatal(err)
	}
	defer k.Close()
	if err := setBuffers(k); err != nil {
		b.Fatal(err)
	}
	start := time.Now()
	if err := send(k, batch); err != nil {
		b.Fatal(err)
	}
	return time.Since(start)
}

// BenchmarkLoad measures writing the initial table.
func BenchmarkLoad(b *testing.B) {
	for _, services := range []int{10, 100, 1_000, 10_000} {
		b.Run(fmt.Sprint(services), func(b *testing.B) {
			c := planOf(b, services).Repair(ruleset.NewRules())
			var ours, baseline time.Duration
			for b.Loop() {
				inNewNamespace(b, func(ns int) {
					start := time.Now()
					if err := New(ns).Change(context.Background(), c); err != nil {
						b.Error(err)
					}
					ours += time.Since(start)
				})
				inNewNamespace(b, func(int) { baseline += kernelTime(b, c) })
			}
			report(b, ours, baseline)
		})
	}
}

// BenchmarkOneEndpoint measures replacing one endpoint.
func BenchmarkOneEndpoint(b *testing.B) {
	for _, services := range []int{10, 100, 1_000, 10_000} {
		b.Run(fmt.Sprint(services), func(b *testing.B) {
			inNewNamespace(b, func(ns int) {
				p := planOf(b, services)
				table := New(ns)
				if err := table.Change(context.Background(), p.Repair(ruleset.NewRules())); err != nil {
					b.Error(err)
					return
				}
				var ours, baseline time.Duration
				for b.Loop() {
					c := change(b, p, 1)
					start := time.Now()
					if err := table.Change(context.Background(), c); err != nil {
						b.Error(err)
						return
					}
					ours += time.Since(start)
					baseline += kernelTime(b, change(b, p, 0))
				}
				report(b, ours, baseline)
			})
		})
	}
}

func report(b *testing.B, ours, baseline time.Duration) {
	b.ReportMetric(float64(ours.Microseconds())/1000/float64(b.N), "ms/op")
	b.ReportMetric(float64(baseline.Microseconds())/1000/float64(b.N), "raw-ms/op")
	b.ReportMetric(float64(ours)/float64(baseline), "×raw")
	b.ReportMetric(0, "ns/op")
}

// BenchmarkConnect compares a connection through a Service with a direct one. Service 0, at 10.96.0.0:80, gets the
// local listener as its only endpoint.
func BenchmarkConnect(b *testing.B) {
	for _, services := range []int{10, 10_000} {
		b.Run(fmt.Sprint(services), func(b *testing.B) {
			inNewNamespace(b, func(ns int) {
				lo, err := vnl.LinkByName("lo")
				if err != nil {
					b.Error(err)
					return
				}
				for _, err := range []error{
					vnl.LinkSetUp(lo),
					vnl.RouteAdd(&vnl.Route{LinkIndex: lo.Attrs().Index, Dst: &net.IPNet{IP: net.IPv4(10, 96, 0, 0), Mask: net.CIDRMask(16, 32)}, Src: net.IPv4(127, 0, 0, 1)}),
				} {
					if err != nil {
						b.Error(err)
						return
					}
				}
				listener, err := net.Listen("tcp4", "127.0.0.1:8080")
				if err != nil {
					b.Error(err)
					return
				}
				defer listener.Close()
				go func() {
					for {
						c, err := listener.Accept()
						if err != nil {
							return
						}
						c.Close()
					}
				}()
				p := planOf(b, services)
				one := benchService(0, 0)
				one.Ports[0].Any = []ruleset.Endpoint{{Backend: ruleset.Backend{Addr: ruleset.Addr{127, 0, 0, 1}, Port: 8080}}}
				if _, _, err := p.Set("default/s0", one); err != nil {
					b.Error(err)
					return
				}
				if err := New(ns).Change(context.Background(), p.Repair(ruleset.NewRules())); err != nil {
					b.Error(err)
					return
				}
				dial := func(to string) (took time.Duration) {
					start := time.Now()
					c, err := net.Dial("tcp4", to)
					if err != nil {
						b.Fatal(err)
					}
					took = time.Since(start)
					c.Close()
					return took
				}
				var ours, baseline time.Duration
				for b.Loop() {
					ours += dial("10.96.0.0:80")
					baseline += dial("127.0.0.1:8080")
				}
				b.ReportMetric(float64(ours.Nanoseconds())/1000/float64(b.N), "µs/op")
				b.ReportMetric(float64(baseline.Nanoseconds())/1000/float64(b.N), "direct-µs/op")
				b.ReportMetric(float64(ours)/float64(baseline), "×direct")
				b.ReportMetric(0, "ns/op")
			})
		})
	}
}
