package sim

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	monitor "github.com/troupe-sh/troupe/actors/control/liveness"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/node/heartbeat"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/identity"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// TestClones clones a server or a worker node while hosts crash and links fail. One identity
// never acts in two places: no two copies hold a lease, and no two can form a quorum.
//
// The decisions of package identity and the heartbeat and liveness actors are real. The requests
// between agents are modelled, and so is Raft: the first server leads, and a copy can form a
// quorum if enough servers admit it.
func TestClones(t *testing.T) { Run(t, cloneScenario) }

const clonedNode = "m0" // its name and machine ID

type cloneWorld struct {
	*World
	list      identity.ServerList
	servers   []string                   // without the cloned node
	claims    map[string]identity.Claims // by server
	published identity.Claim             // in the Node object
	copies    []*nodeCopy
}

// nodeCopy is a host with the cloned node's data directory. Its name is its address.
type nodeCopy struct {
	*Host
	w          *cloneWorld
	disk       identity.State
	running    bool
	refusedFor string
	lease      time.Time // the keeper's, which outlives the agent
}

func cloneScenario(world *World) {
	w := newCloneWorld(world)
	original := w.addCopy(identity.State{Own: w.published})
	w.Check(w.actsInOnePlace)
	w.Run(3 * time.Second)

	clone := w.addCopy(original.disk)
	if !w.Until(time.Minute, func() bool { return clone.refusedFor == original.Name }) || !original.running {
		w.Failf("the clone of a reachable node was not refused")
	}
	for range 25 {
		w.injectFault()
		w.Run(w.between(0, 8*time.Second))
	}

	// Whichever copy is left comes back by itself.
	survivor := w.copies[w.rand.IntN(len(w.copies))]
	clear(w.cut)
	for _, c := range w.copies {
		c.stop()
	}
	survivor.boot()
	since := w.Now()
	if !w.Until(2*time.Minute, func() bool { return survivor.lease.After(since.Add(time.Minute)) }) {
		w.Failf("%s is the only copy, but gets no lease", survivor.Name)
	}
}

func newCloneWorld(world *World) *cloneWorld {
	w := &cloneWorld{
		World: world, claims: map[string]identity.Claims{}, published: identity.Claim{Address: "copy0"},
		list: identity.ServerList{Sequence: 1, Nodes: map[string]string{}},
	}
	w.Stall = time.Second
	for i := range 1 + w.rand.IntN(4) {
		name := fmt.Sprint("server", i)
		w.servers, w.list.Nodes[name] = append(w.servers, name), name
	}
	if w.rand.IntN(2) == 0 {
		w.list.Nodes[clonedNode] = clonedNode
	}
	leader := w.Host(w.servers[0])
	start(w.World, leader, supervise.Leaf("gate", "", func() actor.Actor {
		return actor.ReceiveFunc(func(ctx actor.Context) {
			switch m := ctx.Message().(type) {
			case *command.Sync:
				ctx.Respond(&command.Synced{})
			case liveness.Heartbeat:
				if m.Answer = ctx.Sender(); w.holder(leader.Name).Admits(m.Answer.Address) {
					ctx.Send(leader.System.NewLocalPID("node/liveness"), m)
				}
			}
		})
	}), supervise.Leaf("liveness", "", monitor.New(monitor.Config{
		Deps: reconcile.Deps{
			Hub: journal.NewHub(readyNodes(w.World, 1)), Kernel: leader.Kernel(),
			Registry: func() *actor.PID { return leader.System.NewLocalPID("node/gate") },
		},
		Patience: liveness.Patience{Silence: time.Hour},
		Verify:   func(context.Context) error { return nil },
	})))
	return w
}

// holder is a server's view. Only the leader's replica is current.
func (w *cloneWorld) holder(server string) identity.Claim {
	replica := identity.Claim{Address: "copy0"}
	if server == w.servers[0] {
		replica = w.published
	}
	return identity.Latest(replica, w.claims[server][clonedNode])
}

func (w *cloneWorld) actsInOnePlace() error {
	var leased, voting []string
	for _, c := range w.copies {
		if c.lease.After(w.Now()) {
			leased = append(leased, c.Name)
		}
		votes := 1
		for _, s := range w.servers {
			if w.holder(s).Admits(c.Name) {
				votes++
			}
		}
		if c.running && w.list.Nodes[clonedNode] != "" && votes > len(w.list.Nodes)/2 {
			voting = append(voting, c.Name)
		}
	}
	if len(leased) > 1 || len(voting) > 1 {
		return fmt.Errorf("one identity acts in two places: %v hold a lease, and %v can form a quorum", leased, voting)
	}
	return nil
}

func (w *cloneWorld) injectFault() {
	c := w.copies[w.rand.IntN(len(w.copies))]
	switch w.rand.IntN(7) {
	case 0:
		if len(w.copies) < 4 {
			w.addCopy(c.disk)
		}
	case 1:
		c.stop()
	case 2, 3:
		c.boot()
	case 4:
		clear(w.cut)
	default:
		for _, other := range append([]string{"copy0", "copy1", "copy2", "copy3"}, w.servers...) {
			w.Cut(c.Name, other, w.rand.IntN(4) > 0)
		}
	}
}

func (w *cloneWorld) addCopy(disk identity.State) *nodeCopy {
	c := &nodeCopy{Host: w.Host(fmt.Sprint("copy", len(w.copies))), w: w, disk: disk}
	w.copies = append(w.copies, c)
	c.boot()
	return c
}

func (w *cloneWorld) probe(from string, holder identity.Claim, request identity.Request) identity.Sighting {
	if request.Probe && w.Joined(from, holder.Address) && slices.ContainsFunc(w.copies, func(c *nodeCopy) bool { return c.Name == holder.Address && c.running }) {
		return identity.Sighting{Address: holder.Address, Presence: identity.Running}
	}
	return identity.Sighting{}
}

// askServers delivers request to each server at another time. Some responses are lost.
func (c *nodeCopy) askServers(request identity.Request, done func([]identity.Response)) {
	w := c.w
	var responses []identity.Response
	for _, s := range w.servers {
		w.AfterFunc(w.between(0, time.Second), func() {
			if !w.Joined(c.Name, s) {
				return
			}
			w.claims[s] = w.claims[s].Merge(identity.Claims{clonedNode: request.Claim})
			if w.rand.Float64() >= w.Wire.Loss {
				responses = append(responses, identity.Response{Machine: s, Voting: true, Servers: w.list, Holder: w.holder(s), Original: w.probe(s, w.holder(s), request)})
			}
		})
	}
	w.after(time.Second, c.life, func() { done(responses) })
}

func (c *nodeCopy) stop() {
	if c.running = false; c.Up() {
		c.Crash()
	}
}

func (c *nodeCopy) boot() {
	c.stop()
	c.Boot()
	if c.disk.MustMove(clonedNode, c.Name) {
		c.move(&identity.Move{Machine: clonedNode, Address: c.Name, Previous: c.disk.Holder(clonedNode), Servers: c.w.list})
	} else {
		c.run()
	}
}

func (c *nodeCopy) move(m *identity.Move) {
	own := c.w.probe(c.Name, m.Previous, m.Request())
	c.askServers(m.Request(), func(responses []identity.Response) {
		outcome := m.Step(c.Now(), own, responses)
		c.w.Note("%s: %+v", c.Name, outcome)
		switch c.refusedFor = outcome.Original; {
		case outcome.Granted:
			c.disk.Grant(outcome)
			c.run()
		case c.refusedFor == "":
			c.move(m)
		}
	})
}

func (c *nodeCopy) run() {
	w := c.w
	c.running = true
	var lease heartbeat.Lease = c
	if c.disk.AwaitLease {
		lease = &identity.Lease{
			Next: c.Extend, Now: c.Now,
			Published: func() bool { return w.published == c.disk.Own },
			Expired:   func() error { c.disk.AwaitLease = false; return nil },
		}
	}
	gate := func() *actor.PID { return actor.NewPID(w.servers[0], "node/gate") }
	start(w.World, c.Host, supervise.Leaf("heartbeat", "", heartbeat.New(heartbeat.Config{
		Kernel: c.Kernel(), Log: slog.New(slog.DiscardHandler), Node: clonedNode, Lease: lease, Leader: gate, Registry: gate,
	})))
	c.follow()
}

// follow publishes the claim and notices a takeover, both late: safety must not depend on it.
func (c *nodeCopy) follow() {
	w := c.w
	w.after(w.between(0, 20*time.Second), c.life, func() {
		if leader := w.servers[0]; w.Joined(c.Name, leader) && w.holder(leader).Admits(c.Name) {
			w.published = c.disk.Own
		}
		c.askServers(identity.Request{Address: c.Name, Claim: c.disk.Own}, func(responses []identity.Response) {
			for _, r := range responses {
				c.disk.Claims = c.disk.Claims.Merge(identity.Claims{clonedNode: r.Holder})
			}
			if c.disk.MustMove(clonedNode, c.Name) {
				c.boot()
			} else {
				c.follow()
			}
		})
	})
}

// Extend implements [heartbeat.Lease].
func (c *nodeCopy) Extend(_ context.Context, sent time.Time, d time.Duration) error {
	if until := sent.Add(d); until.After(c.lease) {
		c.lease = until
	}
	return nil
}
