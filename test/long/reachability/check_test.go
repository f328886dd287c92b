//go:build integration && long

package reachability_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/lab/reachability"
)

const (
	settleTimeout = 45 * time.Second       // for the agents to write or repair their rules
	deliveryTime  = 250 * time.Millisecond // for a packet that gets no response
)

// checkEveryCell is check for the whole table of test/lab/reachability. A cell says whether one kind of sender may
// reach one kind of target. A probe tests it with a packet that carries a unique token, which packet captures
// (taps_test.go) record.
func (c *cluster) checkEveryCell(t *testing.T, expectations map[reachability.Pair]reachability.Access) {
	probes := c.probes(expectations)
	for cell := range expectations {
		if !slices.ContainsFunc(probes, func(p *probe) bool { return p.cell == cell }) {
			t.Errorf("no probe from %q to %q", cell.From, cell.To)
		}
	}
	c.check(t, probes)
}

// check tests the probes. A denial counts only if the packet left its sender, and if other
// senders reached the same endpoint before and after it.
func (c *cluster) check(t *testing.T, probes []*probe) {
	allowed := filter(probes, func(p *probe) bool { return p.allowed })
	denied := filter(probes, func(p *probe) bool { return !p.allowed })

	report(t, "cannot reach", sendUntil(allowed, (*probe).succeeded))
	controls := filter(allowed, (*probe).succeeded)
	for range 2 { // the first packets also wait for ARP and neighbour discovery
		sendAll(denied)
	}
	report(t, "sent nothing to", sendUntil(denied, (*probe).sent))
	c.checkCapture(t, controls)
	report(t, "is not encrypted on the way to", filter(probes, c.leaked))
	for _, p := range controls {
		p.token = newToken()
	}
	report(t, "no longer reaches", sendUntil(controls, (*probe).succeeded))

	report(t, "must not reach", filter(denied, (*probe).delivered))
	report(t, "has no positive control for", filter(denied, func(p *probe) bool {
		return !slices.ContainsFunc(controls, func(control *probe) bool { return control.to == p.to })
	}))
	t.Logf("%d allowed and %d denied probes", len(allowed), len(denied))
}

func (p *probe) sent() bool { return p.from.links.saw(p.token) }

func (p *probe) delivered() bool {
	return slices.ContainsFunc(p.to.receivers, func(r *place) bool { return r.delivery.saw(p.token) })
}

func (p *probe) succeeded() bool { return p.delivered() && (p.err == nil || p.oneWay) }

// onPodNetwork reports whether a node or its pod sends the probe to a pod IP or a cluster IP.
func (p *probe) onPodNetwork() bool {
	to := p.to.addr.Addr()
	toCluster := podRanges[familyOf(to)].Contains(to) || serviceRanges[familyOf(to)].Contains(to)
	return p.from.node != nil && toCluster
}

func (c *cluster) readableOnLAN(p *probe) bool {
	return slices.ContainsFunc(c.nodes, func(n *node) bool { return n.lan.saw(p.token) })
}

// leaked reports whether a probe that belongs in the mesh was readable on a node's LAN.
func (c *cluster) leaked(p *probe) bool {
	return c.mode == reachability.WireGuard && p.onPodNetwork() && c.readableOnLAN(p)
}

// checkCapture is the positive control for leaked. Without the mesh, the capture must see all pod traffic
// between nodes. With the mesh, it must still see the hosts outside the cluster.
func (c *cluster) checkCapture(t *testing.T, delivered []*probe) {
	unencrypted := filter(delivered, func(p *probe) bool {
		if c.mode == reachability.WireGuard {
			return p.from.node == nil
		}
		staysOnNode := slices.ContainsFunc(p.to.receivers, func(r *place) bool { return r.node == p.from.node })
		return p.onPodNetwork() && !staysOnNode
	})
	if len(unencrypted) == 0 {
		t.Error("the capture on the LAN has no positive control")
	}
	report(t, "is not captured on the way to", sendUntil(unencrypted, c.readableOnLAN))
}

// sendUntil repeats each probe until it is done, and returns those that time out.
func sendUntil(probes []*probe, done func(*probe) bool) []*probe {
	for deadline := time.Now().Add(settleTimeout); ; sendAll(probes) {
		probes = slices.DeleteFunc(slices.Clone(probes), done)
		if len(probes) == 0 || time.Now().After(deadline) {
			return probes
		}
	}
}

func sendAll(probes []*probe) {
	var sending sync.WaitGroup
	for _, p := range probes {
		sending.Go(func() { p.err = p.send() })
	}
	window := time.After(deliveryTime)
	sending.Wait()
	<-window
}

func filter(probes []*probe, keep func(*probe) bool) []*probe {
	return slices.DeleteFunc(slices.Clone(probes), func(p *probe) bool { return !keep(p) })
}

// report fails the test once for each cell with failed probes.
func report(t *testing.T, problem string, failed []*probe) {
	t.Helper()
	cells := map[string][]string{}
	for _, p := range failed {
		cell := fmt.Sprintf("%q %s %q", p.cell.From, problem, p.cell.To)
		cells[cell] = append(cells[cell], fmt.Sprintf("%v → %v: delivered: %t, error: %v", p.from, p.to, p.delivered(), p.err))
	}
	for _, cell := range slices.Sorted(maps.Keys(cells)) {
		t.Errorf("%s in %d probes:\n%s", cell, len(cells[cell]), strings.Join(cells[cell], "\n"))
	}
}
