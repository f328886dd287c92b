// Package reasons implements "troupe why": the gRPC service of messages/why.proto. It queries
// the actor that manages an object, and then the actors that each response refers to, on any
// node. It adds the failures that statuses, events, sockets and NetworkPolicies show, and removes
// what the user is not authorized to read.
package reasons

import (
	"context"
	"errors"
	"io"
	"net/netip"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

const (
	explainTimeout = 8 * time.Second // for a whole explanation
	agentTimeout   = 3 * time.Second // for one query to another node
)

// Deps holds the sources of explanations.
type Deps struct {
	Node   string              // this node's name
	Hub    func() *journal.Hub // returns this node's replica of the cluster state
	Leader func() string       // returns the leader's node, or "" if there is none
	// Actor queries a local actor. It returns supervise.ErrUnknown if there is none at path.
	Actor func(ctx context.Context, path string, about api.Key) (*messages.Reason, error)
	// Agent connects to another node's agent. It is nil in a single-node cluster.
	Agent func(node string) (Agent, error)
	// InTurn makes queries sequential and disables the overall timeout, for simulations.
	InTurn bool
	// Explainers add the diagnoses of features, such as the ingress.
	Explainers []Explainer
	// Observers returns this node's sources of measured failures; nil: it has none.
	Observers func() []Observer

	// Viewer returns what the user of a call can read; nil: everything.
	Viewer func(context.Context) *rights.Viewer
	// Log returns the end of a container's log, or "" if it is unavailable; nil: it never is.
	Log func(context.Context, LogQuery) string
	// Changes reads the change history, without authorization; nil: there is none.
	Changes func(context.Context, *messages.ListChanges) (*messages.ChangeList, error)
	// Listeners lists the listening sockets of a container on this node; nil: it cannot.
	Listeners  func(ctx context.Context, container string) (tcp, udp []netip.AddrPort, err error)
	Domain     string // the cluster's DNS domain
	ClusterDNS netip.Addr
}

// Agent is a connection to another node's agent, kept for one explanation.
type Agent interface {
	AskActor(context.Context, *messages.AskActor, ...grpc.CallOption) (*messages.Reason, error)
	io.Closer
}

// agents caches the connections of one explanation.
type agents struct {
	deps        Deps
	mu          sync.Mutex
	connections map[string]Agent
}

func (a *agents) close() {
	for _, other := range a.connections {
		other.Close()
	}
}

func (a *agents) connect(node string) (Agent, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.deps.Agent == nil {
		return nil, errors.New("this is a single-node cluster")
	}
	if a.connections[node] == nil {
		other, err := a.deps.Agent(node)
		if err != nil {
			return nil, err
		}
		a.connections[node] = other
	}
	return a.connections[node], nil
}

// ask queries an actor on any node.
func (a *agents) ask(ctx context.Context, q question) (*messages.Reason, error) {
	if q.node == a.deps.Node {
		return a.deps.Actor(ctx, q.actor, q.about)
	}
	to, err := a.connect(q.node)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, agentTimeout)
	defer cancel()
	r, err := to.AskActor(ctx, &messages.AskActor{Path: q.actor, Resource: q.about.Resource, Namespace: q.about.Namespace, Name: q.about.Name, Typed: true})
	switch {
	case status.Code(err) == codes.NotFound:
		return nil, supervise.ErrUnknown
	case err != nil:
		return nil, errors.New(status.Convert(err).Message())
	}
	return r, nil
}

// Why explains what an object is waiting for.
func (d Deps) Why(ctx context.Context, key api.Key) *messages.Reason {
	if !d.InTurn {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, explainTimeout)
		defer cancel()
	}
	to := &agents{deps: d, connections: map[string]Agent{}}
	defer to.close()
	return to.askActors(ctx, key)
}

// askActors returns what the actors report about an object and, recursively, about its causes.
func (a *agents) askActors(ctx context.Context, key api.Key) *messages.Reason {
	r := why.Object(key)
	const localOnly = false
	a.walk(ctx, r, localOnly)
	if why.Open(r) { // still unresolved
		r = why.Silent(statusUnknown, "has an unknown status: its actors did not respond in time")
		r.Resource, r.Namespace, r.Name = key.Resource, key.Namespace, key.Name
	}
	// A problem with a PVC's backups or standby copy must not count against the pod that uses the PVC.
	dropBackupCauses(r)
	rollUpCauses(r)
	return r
}

// Server implements [messages.WhyServer].
type Server struct {
	messages.UnimplementedWhyServer
	deps Deps

	observations observationCache
	checks       checks
}

// New returns a Server.
func New(d Deps) *Server { return &Server{deps: d} }

// GetReason implements [messages.WhyServer].
func (s *Server) GetReason(ctx context.Context, m *messages.GetReason) (*messages.Reason, error) {
	if m.Resource == "" && m.Name == problem.Cluster.Name {
		return s.explainCluster(ctx)
	}
	kind := s.deps.Hub().Snapshot().KindFor(m.Resource)
	switch {
	case kind == nil:
		return nil, status.Errorf(codes.InvalidArgument, "unknown resource type %q: run \"troupe api-resources\" to list the types", m.Resource)
	case m.Name == "":
		return nil, status.Errorf(codes.InvalidArgument, "the name of a %s is missing", kind.Singular)
	case kind.Namespaced && m.Namespace == "":
		return nil, status.Errorf(codes.InvalidArgument, "%s %s: its namespace is missing", kind.Singular, m.Name)
	case !kind.Namespaced:
		m.Namespace = ""
	}
	key := kind.Key(m.Namespace, m.Name)
	ctx, cancel := context.WithTimeout(ctx, explainTimeout)
	defer cancel()
	q := s.newInquiry(ctx)
	defer q.close()
	// BeginCall limits the concurrent requests of a user who is not an administrator.
	end, err := q.viewer.BeginCall()
	if err != nil {
		return nil, err
	}
	defer end()
	if err := q.viewer.Require(key); err != nil {
		return nil, err
	}
	if _, ok := q.snapshot.Get(key); !ok {
		return nil, status.Errorf(codes.NotFound, "%s %q not found", m.Resource, m.Name)
	}
	q.withHints = true
	return q.explain(ctx, key), nil
}

// AskActor implements [messages.WhyServer].
func (s *Server) AskActor(ctx context.Context, m *messages.AskActor) (*messages.Reason, error) {
	q := question{s.deps.Node, m.Path, api.Key{Resource: m.Resource, Namespace: m.Namespace, Name: m.Name}}
	a, err := s.deps.Actor(ctx, q.actor, q.about)
	if err != nil {
		return nil, status.Error(codes.NotFound, err.Error())
	}
	r := reasonFrom(a, nil, q)
	const localOnly = true // the caller queries the other nodes itself
	local := &agents{deps: s.deps}
	local.walk(ctx, r, localOnly)
	if !m.Typed { // the caller is an older agent
		stripTypes(r)
	}
	return r, nil
}
