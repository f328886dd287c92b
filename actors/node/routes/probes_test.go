package routes

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// A node probes its neighbors to learn whether the network passes packets with pod addresses.
// If they are Dropped, as in many clouds, the node switches to a tunnel, and back when they have Passed. Silent means
// no response at all. The interval grows to ten minutes, or 24*6 probes a day. The tests allow ten more for the shorter
// intervals at the start.

// probeFor lets d pass, gives each probe the same result, and returns the probed nodes. A reported mode reaches the
// Node before the next probe.
func (f *fixture) probeFor(d time.Duration, answer pathset.Answer, err error) []string {
	f.Answer(answer)
	f.probeErr = err
	const tick = probeIntervalMin / 2
	for ; d > 0; d -= tick {
		f.Advance(min(d, tick))
		for _, m := range f.Messages("machine") {
			if report, ok := m.(netproxy.PodNetwork); ok && !f.fixedMode {
				f.reports++
				own := f.own.DeepCopy()
				own.Labels[api.PodNetworkLabel] = report.Way
				f.put(own)
			}
		}
	}
	return f.Asked()
}

func (f *fixture) tunnelled() bool { return f.own.Labels[api.PodNetworkLabel] == api.PodNetworkTunnel }

// The test runs a node's probes, with their delays, against a network that changes.
func TestThePodNetworkModeIsDetected(t *testing.T) {
	run(t, func(f *fixture) {
		f.put(node("a", 1, api.PodNetworkDirect))
		if probed := f.probeFor(time.Hour, pathset.Dropped, nil); len(probed) != 0 {
			t.Errorf("a node without neighbors probed %v", probed)
		}
		f.put(node("b", 2, api.PodNetworkDirect))
		f.Advance(firstProbeDelay / 2)
		f.put(node("c", 3, api.PodNetworkDirect)) // does not start over
		if probed := f.probeFor(firstProbeDelay/2, pathset.Passed, nil); len(probed) != 1 {
			t.Errorf("probed %v after the first delay, want one neighbor", probed)
		}
		if f.probeFor(time.Minute, pathset.Passed, nil); f.tunnelled() || f.reports != 0 {
			t.Errorf("a plain network: tunnelled %v, %d mode reports", f.tunnelled(), f.reports)
		}
		if n := len(f.probeFor(24*time.Hour, pathset.Silent, errors.New("no link"))); n > 24*6+10 || f.tunnelled() {
			t.Errorf("probed %d times in a day, tunnelled %v", n, f.tunnelled())
		}
		// Wait for the next probe. The switch takes three drops, a second apart, so both neighbors are probed.
		var probed []string
		for end := time.Now().Add(probeIntervalMax); len(probed) == 0 && time.Now().Before(end); {
			probed = f.probeFor(time.Second, pathset.Dropped, nil)
		}
		probed = append(probed, f.probeFor(9*time.Second, pathset.Dropped, nil)...)
		probedBoth := slices.Contains(probed, "b") && slices.Contains(probed, "c")
		if !f.tunnelled() || f.reports != 1 || !probedBoth {
			t.Errorf("a cloud: tunnelled %v, %d mode reports, probed %v", f.tunnelled(), f.reports, probed)
		}
		if f.probeFor(time.Hour, pathset.Silent, nil); !f.tunnelled() {
			t.Error("the tunnel was turned off although no neighbor responded")
		}
		if f.probeFor(time.Hour, pathset.Passed, nil); f.tunnelled() || f.reports != 2 {
			t.Errorf("the cloud lets pods through: tunnelled %v, %d mode reports", f.tunnelled(), f.reports)
		}
		f.put(node("a", 9, api.PodNetworkDirect))
		if f.probeFor(5*time.Second, pathset.Dropped, nil); !f.tunnelled() {
			t.Error("a new address caused no immediate probe")
		}
	})
}

// The label specifies "tunnel", although the network passes pod traffic.
func TestAnAdministratorsLabelTakesPrecedence(t *testing.T) {
	run(t, func(f *fixture) {
		f.fixedMode = true
		f.put(node("a", 1, api.PodNetworkTunnel), node("b", 2, api.PodNetworkDirect))
		if n := len(f.probeFor(24*time.Hour, pathset.Passed, nil)); n < 24*6 || n > 24*6+10 {
			t.Errorf("%d probes in a day, want about one per ten minutes", n)
		}
	})
}
