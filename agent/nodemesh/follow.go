package nodemesh

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/google/uuid"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/observe"
	"github.com/troupe-sh/troupe/cluster/meshstate"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// This file syncs the mesh with the cluster state. It reads the topology (the mesh's phase and peers) from
// the local replica, and publishes this node's announcement (its public key and endpoints) in an
// annotation of its Node.

const (
	syncEvery      = time.Second
	requestTimeout = 3 * time.Second
	// fetchEvery is how often a node without a leader asks the servers for the topology.
	fetchEvery = 5 * time.Second
	// resolveEvery is how often the DNS name of a peer without a link is looked up.
	resolveEvery = 5 * time.Second
	// turnTimeout is how long a node waits for servers that should switch addresses before it.
	turnTimeout = 20 * time.Second
	// withdrawDelay lets all nodes learn of the phase On and withdraw their unencrypted routes before an agent restarts.
	// Its node then drops unencrypted pod traffic, and its restart can interrupt replication.
	withdrawDelay = 2 * time.Second
	// trustReplicaAfter is how long the replica of a node with a leader can stay older than the known topology
	// before it overrides that topology. A quorum recovery can lower the version.
	trustReplicaAfter = time.Minute
)

// Cluster is what a [Mesh] needs of the running agent.
type Cluster struct {
	Hub       *journal.Hub // the local replica
	Commit    func(context.Context, *command.Commit) (*command.Committed, error)
	Verify    func(context.Context) error // confirms that the replica is up to date
	Leads     func() bool
	InContact func() bool // the node has a leader
	Exit      lifecycle.Exit

	Server    bool
	Servers   func() []string // TLS addresses, also outside the mesh
	Store     *pki.Store
	Transport func(node string) (*http.Transport, error)
}

// Follow returns the services that keep the mesh in step with the cluster.
func (m *Mesh) Follow(c Cluster) []lifecycle.Service {
	m.cluster.Store(&c)
	return []lifecycle.Service{
		{Name: "wireguard-peers", Purpose: "reads the peers of the WireGuard mesh from the Node objects", Run: lifecycle.Loop(func(ctx context.Context) { m.followReplica(ctx, c.Hub) })},
		{Name: "wireguard-sync", Purpose: "saves the peers, publishes this node's endpoints, and restarts the agent when the mesh is turned on or off", Run: (&syncer{Mesh: m, Cluster: c}).run},
	}
}

// followReplica adopts each new topology in hub. It watches Nodes only once the mesh is active.
func (m *Mesh) followReplica(ctx context.Context, hub *journal.Hub) {
	read := func(s *journal.State) { m.adoptTopology(meshstate.Read(s), false) }
	var following sync.WaitGroup
	defer following.Wait()
	followNodes := sync.OnceFunc(func() {
		following.Go(func() { observe.Aspect(ctx, hub, "nodes", meshstate.AspectOf, read) })
	})
	observe.Aspect(ctx, hub, troupev1.Meshes, api.Object.GetResourceVersion, func(s *journal.State) {
		if read(s); m.Topology().Active() {
			followNodes()
		}
	})
}

// syncer does the work that may block on the disk or the network, so that deviceRunner does not wait for it.
type syncer struct {
	*Mesh
	Cluster
	lastContact, lastFetch, lastResolve time.Time // when each last happened
	lastBlocked                         time.Time // when restartBlocked was last true
	behindSince                         time.Time // zero unless the replica is older than the topology
}

func (s *syncer) run(ctx context.Context) error {
	for s.lastContact = time.Now(); ; {
		done, err := s.sync(ctx)
		if err != nil {
			return err
		}
		var next <-chan time.Time
		if !done {
			next = time.After(syncEvery)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-s.wakeSync:
		case <-next:
		}
	}
}

// sync runs one round. done means that nothing is left to do until the topology changes.
func (s *syncer) sync(ctx context.Context) (done bool, _ error) {
	t, saveErr := s.save()
	if saveErr == nil && s.mustRestart(t) {
		s.Exit(lifecycle.RestartError("the WireGuard mesh was turned on or off; pods keep running"))
		return true, nil
	}
	inContact, active := s.InContact(), s.Topology().Active()
	done = !active && !s.listensInMesh
	if inContact {
		s.lastContact = time.Now()
		s.resetTopologyIfAhead()
	} else if active && time.Since(s.lastContact) >= fetchEvery && time.Since(s.lastFetch) >= fetchEvery {
		s.fetchTopology(ctx, s.Store, s.Servers())
		s.lastFetch = time.Now()
	}
	if time.Since(s.lastResolve) >= resolveEvery {
		s.resolveEndpoints(ctx)
		s.lastResolve = time.Now()
	}
	// Without a leader a write only waits. Conflicts are normal, and the next round repeats a failure.
	if change, needed := s.annotationChange(); needed {
		if done = false; inContact {
			_ = s.commit(ctx, change)
		}
	}
	// A restored snapshot can predate the mesh, which must not turn it off.
	meshWanted := s.Server && (s.config.Settings.WireGuard.Enabled || active)
	if meshWanted && meshstate.Phase(s.Hub.Snapshot()) == "" {
		if done = false; inContact {
			return done, errors.Join(saveErr, s.turnOnOnce(ctx))
		}
	}
	return done, saveErr
}

// mustRestart reports whether the agent should restart now, to switch between its host's address and its mesh
// address. saved is the topology on disk, from which the next agent starts. Servers take turns to keep their quorum,
// and worker nodes follow, but no node waits for its turn longer than turnTimeout.
func (s *syncer) mustRestart(saved mesh.Topology) bool {
	s.mu.Lock()
	mustRebind := saved.ListensInMesh(s.node) != s.listensInMesh && saved.Phase != troupev1.MeshPreparing
	waited := min(time.Since(s.phaseSince), time.Since(s.lastBlocked))
	peersAreSwitching := saved.Phase == troupev1.MeshOn && len(saved.Peers) > 1 && time.Since(s.phaseSince) < withdrawDelay
	s.mu.Unlock()
	if mustRebind && s.restartBlocked() {
		s.lastBlocked = time.Now() // so that the servers still take turns afterwards
		return false
	}
	if !mustRebind || peersAreSwitching {
		return false
	}
	turnIsOverdue := waited >= turnTimeout
	return saved.HasTurn(s.node) || turnIsOverdue
}

// resetTopologyIfAhead falls back to the replica's topology after trustReplicaAfter.
func (s *syncer) resetTopologyIfAhead() {
	state := s.Hub.Snapshot()
	switch version := (mesh.Version{Incarnation: state.Incarnation(), Sequence: state.Seq()}); {
	case !version.Before(s.Topology().Version):
		s.behindSince = time.Time{}
	case s.behindSince.IsZero():
		s.behindSince = time.Now()
	case time.Since(s.behindSince) >= trustReplicaAfter:
		s.adoptTopology(meshstate.Read(state), true)
	}
}

// annotationChange returns the change that publishes or withdraws this node's announcement.
func (s *syncer) annotationChange() (_ command.Change, needed bool) {
	node := journal.GetOrSkip[*corev1.Node](s.Hub, "", s.node) // the node tree reports a Node that cannot be decoded
	if node == nil {
		return command.Change{}, false
	}
	text := node.Annotations[mesh.Annotation]
	if t := s.Topology(); t.Phase == troupev1.MeshOff {
		text = ""
	} else if own, ok := s.announcementToPublish(); ok && t.Active() {
		text = own.String()
	}
	if text == node.Annotations[mesh.Annotation] {
		return command.Change{}, false
	}
	updated := node.DeepCopy()
	if metav1.SetMetaDataAnnotation(&updated.ObjectMeta, mesh.Annotation, text); text == "" {
		delete(updated.Annotations, mesh.Annotation)
	}
	return command.Replace(node, updated), true
}

func (c *Cluster) commit(ctx context.Context, change command.Change) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	done, err := c.Commit(ctx, &command.Commit{ID: uuid.NewString(), Author: command.Author{Actor: "wireguard"}, Changes: []command.Change{change}})
	switch {
	case err != nil:
		return err
	case done.Err != nil:
		return done.Err
	}
	return done.Results[0].Err
}

// resolveEndpoints looks up the DNS names of peers. A failed lookup keeps the previous addresses.
func (m *Mesh) resolveEndpoints(ctx context.Context) {
	m.mu.Lock()
	names := m.plan.Names()
	m.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var lookups sync.WaitGroup
	for _, name := range names {
		lookups.Go(func() {
			found, err := net.DefaultResolver.LookupNetIP(ctx, "ip", name)
			if err != nil {
				m.config.Log.Debug("cannot resolve a WireGuard endpoint", "name", name, "error", err)
				return
			}
			addrs := make([]netip.Addr, len(found))
			for i, addr := range found {
				addrs[i] = addr.Unmap()
			}
			m.mu.Lock()
			defer m.mu.Unlock()
			m.plan.Resolved(name, addrs)
		})
	}
	lookups.Wait()
}
