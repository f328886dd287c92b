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

// A World (world.go) runs hosts in virtual time, once for each seed. A copy that starts at a new address or on other
// hardware needs a move, in which the servers look for the original and then record the copy's claim. The keeper is the
// host process that enforces the lease, and the gate is the leader's actor for requests from other nodes.

// TestClones clones a server or a worker node while hosts crash, addresses change and links fail.
// One identity never acts in two places: no two copies hold a lease, and no two can form a quorum.
//
// The decisions of package identity and the heartbeat and liveness actors are real. The requests
// between agents are modelled, and so is Raft: the first server leads, and a copy can form a
// quorum if enough servers admit it.
//
// Half of the worlds have a WireGuard mesh. There, copies can have the same address, some servers
// are behind NAT, and a server reaches only the copy that has last sent to it through the mesh.
func TestClones(t *testing.T) { Run(t, cloneScenario) }

const (
	clonedNode   = "m0" // its name and machine ID
	firstAddress = "address0"
)

// cloneWorld has the servers and all copies of one node. A claim binds the node's identity to one copy's address, and
// a lease permits a copy to run at-most-once pods.
type cloneWorld struct {
	*World
	list        identity.ServerList
	servers     []string                   // without the cloned node
	claims      map[string]identity.Claims // by server
	published   identity.Claim             // in the Node object
	copies      []*nodeCopy
	addresses   int           // how many have been allocated
	followDelay time.Duration // the longest; see follow

	meshed    bool
	behindNAT map[string]bool      // by server
	sessions  map[string]*nodeCopy // by server: the copy that has the WireGuard session
}

// nodeCopy is a host with the cloned node's data directory. Its name is its hardware ID.
type nodeCopy struct {
	*Host
	w            *cloneWorld
	disk         identity.State
	address      string
	running      bool
	inMesh       bool // its WireGuard interface is up
	ranSinceBoot bool
	refusedFor   string    // the address of the original that made its move fail
	lease        time.Time // the keeper's, which outlives the agent
}

func cloneScenario(world *World) {
	w := newCloneWorld(world)
	original := w.addCopy(identity.State{}, firstAddress)
	w.Check(w.actsInOnePlace)
	w.checkCloneIsRefused(original)
	w.checkRebootNeedsNoServer(original)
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
	// A lease lasts 15 seconds, so one that ends a minute from now was granted after this boot.
	// If the servers outside the mesh are a bare majority, each lost response restarts the quiet time.
	if !w.Until(5*time.Minute, func() bool { return survivor.lease.After(since.Add(time.Minute)) }) {
		w.Failf("%s is the only copy, but gets no lease", survivor.Name)
	}
	w.checkNewAddressKeepsLease(survivor)
}

// checkCloneIsRefused loses no messages in a mesh. There, a clone that misses two rounds of responses enters the
// mesh, diverts the original's sessions, and can take over. The clones of injectFault do lose messages.
func (w *cloneWorld) checkCloneIsRefused(original *nodeCopy) {
	defer func(loss float64) { w.Wire.Loss = loss }(w.Wire.Loss)
	if w.meshed {
		w.Wire.Loss = 0
	}
	w.Run(3 * time.Second)

	clone := w.clone(original)
	if !w.Until(time.Minute, func() bool { return clone.refusedFor == original.address }) || !original.running {
		w.Failf("the clone of a reachable node was not refused")
	}
}

func (w *cloneWorld) checkRebootNeedsNoServer(c *nodeCopy) {
	if c.reboot(); !c.running {
		w.Failf("%s waits for the servers after a reboot", c.Name)
	}
}

// checkNewAddressKeepsLease checks that, on a healthy network, a running host completes its move before its lease
// expires.
func (w *cloneWorld) checkNewAddressKeepsLease(c *nodeCopy) {
	w.Wire.Loss, w.followDelay = 0, time.Second
	w.Run(5 * time.Second)
	c.changeAddress()
	if w.Until(time.Minute, func() bool { return !c.holdsLease() }) {
		w.Failf("%s lost its lease after its address changed", c.Name)
	}
}

// newCloneWorld creates one to four other servers. In half of the worlds, the cloned node is a server too. The leader's
// replica has only the Node m0 (readyNodes), which the long Silence keeps from being marked unreachable.
func newCloneWorld(world *World) *cloneWorld {
	w := &cloneWorld{
		World: world, claims: map[string]identity.Claims{}, published: identity.Claim{Address: firstAddress},
		list: identity.ServerList{Sequence: 1, Nodes: map[string]string{}}, followDelay: 20 * time.Second,
		meshed: world.rand.IntN(2) == 0, behindNAT: map[string]bool{}, sessions: map[string]*nodeCopy{},
	}
	w.Stall = time.Second
	for i := range 1 + w.rand.IntN(4) {
		name := fmt.Sprint("server", i)
		w.servers, w.list.Nodes[name] = append(w.servers, name), name
		w.behindNAT[name] = w.meshed && i > 0 && w.rand.IntN(2) == 0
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
				m.Answer = ctx.Sender()
				sender := w.copies[slices.IndexFunc(w.copies, func(c *nodeCopy) bool { return c.Name == m.Answer.Address })]
				if w.sessions[leader.Name] = sender; w.admits(leader.Name, sender) {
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
	replica := identity.Claim{Address: firstAddress}
	if server == w.servers[0] {
		replica = w.published
	}
	return identity.Latest(replica, w.claims[server][clonedNode])
}

func (w *cloneWorld) admits(server string, c *nodeCopy) bool {
	return w.holder(server).AdmitsClaim(c.disk.Own)
}

// actsInOnePlace is the invariant that is checked after every step.
func (w *cloneWorld) actsInOnePlace() error {
	var leased, voting []string
	for _, c := range w.copies {
		if c.holdsLease() {
			leased = append(leased, c.Name)
		}
		votes := 1
		for _, s := range w.servers {
			if w.admits(s, c) {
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
	switch w.rand.IntN(9) {
	case 0:
		if len(w.copies) < 4 {
			w.clone(c)
		}
	case 1:
		c.stop()
	case 2, 3:
		c.boot()
	case 4:
		clear(w.cut)
	case 5:
		c.reboot()
	case 6:
		c.changeAddress()
	default:
		for _, other := range append([]string{"copy0", "copy1", "copy2", "copy3"}, w.servers...) {
			w.Cut(c.Name, other, w.rand.IntN(4) > 0)
		}
	}
}

func (w *cloneWorld) newAddress() string {
	w.addresses++
	return fmt.Sprint("address", w.addresses)
}

func (w *cloneWorld) clone(original *nodeCopy) *nodeCopy {
	if w.meshed && w.rand.IntN(3) > 0 { // at another site
		return w.addCopy(original.disk, original.address)
	}
	return w.addCopy(original.disk, w.newAddress())
}

func (w *cloneWorld) addCopy(disk identity.State, address string) *nodeCopy {
	c := &nodeCopy{Host: w.Host(fmt.Sprint("copy", len(w.copies))), w: w, disk: disk, address: address}
	w.copies = append(w.copies, c)
	c.boot()
	return c
}

// probe models a check by the host from for a running copy at the holder's address.
func (w *cloneWorld) probe(from string, holder identity.Claim, request identity.Request) identity.Sighting {
	for _, c := range w.copies {
		routed := c.address == holder.Address
		if w.meshed {
			routed = w.sessions[from] == c
		}
		if request.Probe && routed && c.running && w.Joined(from, c.Name) {
			return identity.Sighting{Address: c.address, Presence: identity.Running}
		}
	}
	return identity.Sighting{}
}

// queryServers delivers request to each server at another time. Some responses are lost.
func (c *nodeCopy) queryServers(request identity.Request, done func([]identity.Response)) {
	w := c.w
	var responses []identity.Response
	for _, s := range w.servers {
		w.AfterFunc(w.between(0, time.Second), func() {
			if !w.Joined(c.Name, s) || w.behindNAT[s] && !c.inMesh {
				return
			}
			if c.inMesh {
				w.sessions[s] = c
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

func (c *nodeCopy) holdsLease() bool { return c.lease.After(c.w.Now()) }

func (c *nodeCopy) describeStart() identity.Start {
	return identity.Start{Machine: clonedNode, Address: c.address, Hardware: c.Name, Meshed: c.w.meshed, Restart: c.ranSinceBoot && c.inMesh}
}

func (c *nodeCopy) reboot() {
	c.lease, c.inMesh, c.ranSinceBoot = time.Time{}, false, false
	c.boot()
}

func (c *nodeCopy) changeAddress() {
	c.address = c.w.newAddress()
	c.boot()
}

// boot starts the agent, or restarts it.
func (c *nodeCopy) boot() {
	c.stop()
	c.Boot()
	if start := c.describeStart(); c.disk.MustMove(start) {
		c.inMesh = c.inMesh && !c.disk.Superseded(clonedNode)
		c.move(c.disk.NewMove(start, c.w.list, c.w.rand.Uint64()))
	} else {
		c.disk.Resume(start)
		c.run()
	}
}

// move runs rounds of the attempt to claim the identity, until it is granted or a running original is found.
func (c *nodeCopy) move(m *identity.Move) {
	c.inMesh = c.inMesh || m.UsesMesh()
	own := c.w.probe(c.Name, m.Previous, m.Request())
	c.queryServers(m.Request(), func(responses []identity.Response) {
		outcome := m.Step(c.Now(), own, responses)
		c.w.Note("%s: %+v", c.Name, outcome)
		switch c.refusedFor = outcome.Original; {
		case outcome.Granted:
			c.disk.Grant(c.describeStart(), outcome)
			c.run()
		case c.refusedFor == "":
			outside := slices.DeleteFunc(responses, func(r identity.Response) bool { return c.w.behindNAT[r.Machine] })
			if c.inMesh && m.LeaveMesh(outside) {
				c.inMesh = false
			}
			c.move(m)
		default:
			c.inMesh = false
		}
	})
}

// run starts the heartbeats of a copy that has the identity.
func (c *nodeCopy) run() {
	w := c.w
	c.running, c.inMesh, c.ranSinceBoot = true, true, true
	var lease heartbeat.Lease = c
	if c.disk.AwaitLease {
		lease = &identity.Lease{
			Next: c.Extend, Now: c.Now, Held: c.holdsLease,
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
	w.after(w.between(0, w.followDelay), c.life, func() {
		if leader := w.servers[0]; w.Joined(c.Name, leader) && w.admits(leader, c) {
			w.published = c.disk.Own
		}
		c.queryServers(identity.Request{Address: c.address, Claim: c.disk.Own}, func(responses []identity.Response) {
			for _, r := range responses {
				c.disk.Claims = c.disk.Claims.Merge(identity.Claims{clonedNode: r.Holder})
			}
			if c.disk.Superseded(clonedNode) {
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
