package sim

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/wallclock"
)

// newFiveNodes (cluster_test.go) simulates three servers and two workers in virtual time. f.act makes a random API
// request, and d injects faults. The quiesce methods end both, and f.settle fails unless the cluster converges.
// f.audit.starts counts container starts.

// TestClockSteps steps the clocks of a cluster amid other faults, and then corrects them. The
// cluster must converge. A step in a healthy cluster must restart nothing, and must be reported.
func TestClockSteps(t *testing.T) {
	const day = 24 * time.Hour
	steps := []time.Duration{3 * time.Hour, -3 * time.Hour, 400 * day, -40 * day}
	Run(t, func(w *World) {
		f := newFiveNodes(w)
		for _, m := range f.members {
			m.host.Clock = Clock{Steppable: true}
		}
		f.start()
		d := newClusterInjector(f)
		for range 12 {
			switch w.Rand().IntN(6) {
			case 0, 1:
				d.randomNode().host.StepClock(pick(w, steps))
			case 2:
				pick(w, []func(){d.forceElection, d.crash, d.isolate})()
			default:
				f.act(f.user)
			}
			w.Run(w.between(0, 2*time.Second))
		}
		for _, m := range f.members {
			m.host.StepClock(-m.host.Clock.stepped)
		}
		d.quiesce()
		f.user.quiesce()
		f.settle()

		w.Wire.Loss = 0
		// The cluster is healthy again. It is calm if no container is expected to restart by itself.
		m, step, starts, calm := d.randomNode(), pick(w, steps), f.audit.starts, !f.user.expectsChurn() && f.countUnhealthy() == 0
		m.host.StepClock(step)
		// An agent looks for clock steps every StepCheck (10 seconds). "troupe why" must then name this node and the
		// step.
		w.Run(mailbox.StepCheck + 3*time.Second)
		r, err := m.agent.Why(context.Background(), why.Clock, api.Key{})
		if c := r.GetCauses(); len(c) != 1 || c[0].Name != m.name || !strings.Contains(c[0].Text, wallclock.Describe(step)) {
			w.Failf("after a step of %s, %s reports %v, %v", step, m.name, r, err)
		}
		if calm && f.audit.starts != starts {
			w.Failf("a step of %s on %s started %d containers", step, m.name, f.audit.starts-starts)
		}
	}, 73, 116, 158) // seeds that once failed
}

// compareClocks runs node/clock in the scenarios that step clocks.
func (m *machine) compareClocks(d *actors.NodeDeps) {
	if m.host.Clock.Steppable {
		d.Clocks = peerClocks{m.host}
	}
}

// peerClocks implements clock.Peers.
type peerClocks struct{ host *Host }

func (p peerClocks) Nodes() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(p.host.world.hosts)), func(name string) bool { return name == p.host.Name })
}

func (p peerClocks) Offset(_ context.Context, node string) (time.Duration, error) {
	peer := p.host.world.hosts[node]
	if !peer.Up() || !p.host.reaches(peer) || !peer.reaches(p.host) {
		return 0, errors.New("the node is unreachable")
	}
	return peer.Now().Round(0).Sub(p.host.Now()), nil
}
