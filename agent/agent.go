// Package agent assembles an agent: its supervision trees and the API server. Everything
// external is behind an interface, so real hosts, tests and the simulation share this wiring.
//
//	a := agent.New(agent.Config{…})
//	a.Lead(actors.ControlDeps{…})         // the control tree, whenever this node leads
//	a.StartBetween(actors.ClusterDeps{…}) // in a cluster
//	a.StartMachine(actors.NodeDeps{…})
//	a.API(apiserver.Config{…}, agentapi.Deps{…})
//
// Each method completes its argument with the agent's own dependencies.
//
// An agent runs up to four trees of actors. The control tree is the scheduler and the controllers, and runs
// only on the leader. The node tree does the work of kubelet and kube-proxy. The cluster tree carries
// requests between nodes. The host tree runs listeners and background loops.
package agent

import (
	"context"
	"errors"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/apiserver/dashboard/sources"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/messages"
)

// Config holds the dependencies of all parts of an agent.
type Config struct {
	actors.Shared
	Features Features            // add their actors and handlers to the trees and the API
	Host     *supervise.Running  // the host tree; nil without a real host
	Replica  func() *journal.Hub // this node's copy of the cluster state
	Journal  journal.Journal     // the Raft datastore; nil on a worker node
	// Leader returns the leader's name, or "" if it is not known. It is nil on a single node.
	Leader func() string
	// History is this server's change history; nil on a worker node.
	History *history.Store
	// Histories returns the history clients of the other servers, by node. It is nil if there are none.
	Histories func() map[string]messages.HistoryClient
	// Dashboard creates the web dashboard; nil: the API serves none.
	Dashboard func(sources.Config) http.Handler
	// RouteStats asks a node about the traffic of an Ingress; nil: there is no built-in ingress.
	RouteStats sources.RouteStats
	// Listeners lists the listening sockets of a container on this node; nil if that is unsupported.
	Listeners func(ctx context.Context, container string) (tcp, udp []netip.AddrPort, err error)
	// Decides declares the control tree; nil: [actors.Control].
	Decides func(actors.ControlDeps, ...supervise.Node) supervise.Node
	// Trees are the options of all trees. The agent sets Log, Fell and Spans.
	Trees supervise.Options
	Spans *tracing.Recorder // nil: no tracing
	// Fell is called when a root supervisor fails. It must not wait for the agent.
	Fell func(tree string, err error)
	// Stepped is for the single-threaded simulation, which cannot wait for a tree and calls Step instead.
	Stepped bool
	// Ask sends an actor a message and waits for the reply. Only the simulation sets it.
	Ask func(to *actor.PID, message any, wait time.Duration) (any, error)
}

// Agent is one node's agent.
type Agent struct {
	Config
	Metrics *prometheus.Registry              // of /metrics
	control atomic.Pointer[supervise.Running] // nil unless this node leads

	ProbeMetrics *prometheus.Registry // of /metrics/probes, which has series for each container

	observers sync.Map // by name: reasons.Observer
	activity  atomic.Pointer[ActivitySource]

	apiReady chan struct{} // closed once api is set
	api      *API
	done     chan struct{} // closed when the agent stops

	mu          sync.Mutex // held while trees start and stop: their actors must not wait for it
	closing     bool
	terms       leadershipTerms // starts and stops the control tree as leadership changes
	clusterTree *supervise.Running
	nodeTree    *supervise.Running
	apiServers  []*API
}

// New returns an agent without running trees.
func New(c Config) *Agent {
	if c.Decides == nil {
		c.Decides = actors.Control
	}
	if c.Leader != nil {
		c.Heartbeats = &liveness.Local{}
	}
	if c.Ask == nil {
		c.Ask = func(to *actor.PID, message any, wait time.Duration) (any, error) {
			return c.System.Root.RequestFuture(to, message, wait).Result()
		}
	}
	return &Agent{Config: c, Metrics: prometheus.NewRegistry(), ProbeMetrics: prometheus.NewRegistry(), apiReady: make(chan struct{}), done: make(chan struct{})}
}

func (a *Agent) startTree(tree supervise.Node) (*supervise.Running, error) {
	o := a.Trees
	o.Log = a.Log
	o.Spans = a.Spans
	o.Fell = func(err error) { a.Fell(tree.Name, err) }
	return supervise.Start(a.System, tree, o)
}

// StartMachine starts the node tree. By default its writes and heartbeats go to the current leader.
func (a *Agent) StartMachine(d actors.NodeDeps) error {
	d.Shared = a.Shared
	d.Joined = a.isMultiNode()
	d.Hub = a.Replica()
	if d.Registry == nil {
		d.Registry = a.Registry
	}
	if d.Liveness == nil {
		d.Liveness = a.Liveness
	}
	if a.History != nil {
		d.History = a.History
	}
	children := a.Features.Node(&d)
	return a.startInto(&a.nodeTree, actors.Node(d, children...))
}

// StopMachine stops the node tree. Containers keep running.
func (a *Agent) StopMachine() { a.Machine().Stop() }

// StartBetween starts the cluster tree.
func (a *Agent) StartBetween(d actors.ClusterDeps) error {
	d.Shared = a.Shared
	d.Leadership = a.leadership
	d.Authorize = a.authorize
	d.ReadIndex = a.readIndex
	d.Sequence = a.Replica().Seq
	if d.Reached == nil {
		d.Reached = a.Replica().Reached
	}
	return a.startInto(&a.clusterTree, actors.Cluster(d))
}

// startInto starts tree and, if that succeeds, stores it in *running.
func (a *Agent) startInto(running **supervise.Running, tree supervise.Node) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	r, err := a.startTree(tree)
	if err == nil {
		*running = r
	}
	return err
}

// Stop stops all trees, each before the trees that it calls.
func (a *Agent) Stop() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.closing {
		close(a.done)
	}
	a.closing = true
	for _, s := range a.apiServers {
		s.close()
	}
	a.control.Store(nil)
	for _, tree := range []**supervise.Running{&a.nodeTree, &a.terms.tree, &a.clusterTree} {
		if *tree != nil {
			(*tree).Stop()
			*tree = nil
		}
	}
}

// Control is the control tree; nil while another node leads.
func (a *Agent) Control() *supervise.Running { return a.control.Load() }

// Machine returns the node tree, or nil if it has not been started.
func (a *Agent) Machine() *supervise.Running {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.nodeTree
}

// Running returns the trees that are running.
func (a *Agent) Running() (trees []*supervise.Running) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, t := range []*supervise.Running{a.control.Load(), a.nodeTree, a.clusterTree, a.Host} {
		if t != nil {
			trees = append(trees, t)
		}
	}
	return trees
}

// Leads reports whether the control tree runs here.
func (a *Agent) Leads() bool { return a.control.Load() != nil }

func (a *Agent) isMultiNode() bool { return a.Leader != nil }

// Registry returns the actor that takes writes. On the leader that is the registry, which orders all
// writes. On other nodes it is the link, which forwards them to the leader.
func (a *Agent) Registry() *actor.PID { return a.routeToLeader(actors.RegistryPath) }

// Liveness is like Registry, for heartbeats.
func (a *Agent) Liveness() *actor.PID { return a.routeToLeader(actors.LivenessPath) }

func (a *Agent) routeToLeader(path string) *actor.PID {
	if a.isMultiNode() && !a.Leads() {
		path = actors.LinkPath
	}
	return a.System.NewLocalPID(path)
}

// Verify returns once the replica shows all that was committed before the call.
func (a *Agent) Verify(ctx context.Context) error {
	if a.Journal == nil {
		return nil // a worker node serves its replica as it is
	}
	seq, err := a.Journal.ReadIndex(ctx)
	if err != nil {
		return err
	}
	return a.Replica().Reached(ctx, seq)
}

func (a *Agent) readIndex(ctx context.Context) (uint64, error) {
	if a.Journal == nil {
		return 0, errors.New("this node is not a server")
	}
	return a.Journal.ReadIndex(ctx)
}
