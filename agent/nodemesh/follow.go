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

const (
	syncEvery      = time.Second
	requestTimeout = 3 * time.Second
	// fetchEvery is how often a node without a leader asks the servers for the topology.
	fetchEvery = 5 * time.Second
	// resolveEvery is how often the DNS name of a peer without a link is looked up.
	resolveEvery = 5 * time.Second
	// turnTimeout is how long a node waits for servers that should move before it.
	turnTimeout = 20 * time.Second
	// trustReplicaAfter is when a replica in contact replaces a topology with a higher version,
	// which a recovery of the quorum can leave behind.
	trustReplicaAfter = time.Minute
)

// Cluster is what a [Mesh] needs of the running agent.
type Cluster struct {
	Hub       *journal.Hub
	Commit    func(context.Context, *command.Commit) (*command.Committed, error)
	Verify    func(context.Context) error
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

func (m *Mesh) followReplica(ctx context.Context, hub *journal.Hub) {
	read := func(s *journal.State) { m.adopt(meshstate.Read(s), false) }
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

// syncer does the work that can wait for the disk or for other nodes.
type syncer struct {
	*Mesh
	Cluster
	contact, fetched, resolved time.Time // when each last happened
	behindSince                time.Time // zero unless the replica is older than the topology
}

func (s *syncer) run(ctx context.Context) error {
	for s.contact = time.Now(); ; {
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

// sync reports whether nothing is left to do until the topology changes.
func (s *syncer) sync(ctx context.Context) (done bool, _ error) {
	t, saveErr := s.save()
	if saveErr == nil && s.mustMove(t) {
		s.Exit(lifecycle.RestartError("the WireGuard mesh was turned on or off; pods keep running"))
		return true, nil
	}
	inContact, active := s.InContact(), s.Topology().Active()
	done = !active && !s.meshed
	if inContact {
		s.contact = time.Now()
		s.trustReplica()
	} else if active && time.Since(s.contact) >= fetchEvery && time.Since(s.fetched) >= fetchEvery {
		s.fetchTopology(ctx, s.Store, s.Servers())
		s.fetched = time.Now()
	}
	if time.Since(s.resolved) >= resolveEvery {
		s.resolve(ctx)
		s.resolved = time.Now()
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

// mustMove reports whether the agent should restart now, to listen at another address.
func (s *syncer) mustMove(saved mesh.Topology) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	mustRebind := saved.ListensInMesh(s.node) != s.meshed && saved.Phase != troupev1.MeshPreparing
	return mustRebind && (saved.HasTurn(s.node) || time.Since(s.phaseSince) >= turnTimeout)
}

func (s *syncer) trustReplica() {
	state := s.Hub.Snapshot()
	switch version := (mesh.Version{Incarnation: state.Incarnation(), Sequence: state.Seq()}); {
	case !version.Before(s.Topology().Version):
		s.behindSince = time.Time{}
	case s.behindSince.IsZero():
		s.behindSince = time.Now()
	case time.Since(s.behindSince) >= trustReplicaAfter:
		s.adopt(meshstate.Read(state), true)
	}
}

// annotationChange returns the change that publishes or withdraws this node's announcement.
func (s *syncer) annotationChange() (_ command.Change, needed bool) {
	r, ok := s.Hub.Get(api.Key{Resource: "nodes", Name: s.node})
	if !ok {
		return command.Change{}, false
	}
	o, _ := r.Object() // the node tree reports a Node that cannot be decoded
	was, ok := o.(*corev1.Node)
	if !ok {
		return command.Change{}, false
	}
	text := was.Annotations[mesh.Annotation]
	if t := s.Topology(); t.Phase == troupev1.MeshOff {
		text = ""
	} else if own, ok := s.published(); ok && t.Active() {
		text = own.String()
	}
	if text == was.Annotations[mesh.Annotation] {
		return command.Change{}, false
	}
	is := was.DeepCopy()
	if metav1.SetMetaDataAnnotation(&is.ObjectMeta, mesh.Annotation, text); text == "" {
		delete(is.Annotations, mesh.Annotation)
	}
	return command.Replace(was, is), true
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

// resolve keeps the last addresses of a name that cannot be looked up.
func (m *Mesh) resolve(ctx context.Context) {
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
