package reasons

import (
	"context"
	"io"
	"net/netip"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/rules"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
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
	// Rules are those of features, such as the ingress.
	Rules []rule.Rule
	// Observers returns this node's sources of measured failures; nil: it has none.
	Observers func() []Observer

	// Viewer returns what the user of a call can read; nil: everything.
	Viewer func(context.Context) *rights.Viewer
	// Log returns a part of a container's log, or "" if it is unavailable; nil: it never is.
	Log func(context.Context, view.LogQuery) string
	// Changes reads the change history, without authorization; nil: there is none.
	Changes func(context.Context, *messages.ListChanges) (*messages.ChangeList, error)
	// Activity measures a pod of this node; nil: it cannot.
	Activity func(context.Context, *messages.GetPodActivity) (*messages.PodActivity, error)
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

// Server implements [messages.WhyServer].
type Server struct {
	messages.UnimplementedWhyServer
	deps  Deps
	rules []rule.Rule
	cache *view.Cache

	observations observationCache
	checks       checks
}

// New returns a Server.
func New(d Deps) *Server {
	return &Server{deps: d, rules: append(rules.Core(), d.Rules...), cache: view.NewCache()}
}

// Why returns what the actors report about an object.
func (d Deps) Why(ctx context.Context, key api.Key) *messages.Reason {
	q := New(d).newInquiry(ctx, view.Single, rights.Unrestricted())
	defer q.close()
	return judge.RollUp(q.askActors(why.Object(key)))
}

// GetReason implements [messages.WhyServer].
func (s *Server) GetReason(ctx context.Context, m *messages.GetReason) (*messages.Reason, error) {
	key, err := s.keyOf(m.Resource, m.Namespace, m.Name)
	if err != nil {
		return nil, err
	}
	q, err := s.begin(ctx, view.Single)
	if err != nil {
		return nil, err
	}
	defer q.close()
	if err := q.require(key); err != nil {
		return nil, err
	}
	r := q.explain(key)
	if q.viewer.Unrestricted() && rule.IsActive(q.view.Object(key), r) && !q.fullyObserved(key) { // as in a list
		q.view.RecordGap(view.GapMeasurements)
	}
	r.Gaps = q.gaps()
	return r, nil
}

// keyOf validates the object that a request names.
func (s *Server) keyOf(resource, namespace, name string) (api.Key, error) {
	kind := s.deps.Hub().Snapshot().KindFor(resource)
	switch {
	case resource == "" && name == problem.Cluster.Name:
		return problem.Cluster, nil
	case kind == nil:
		return api.Key{}, status.Errorf(codes.InvalidArgument, `unknown resource type %q: run "troupe api-resources" to list the types`, resource)
	case name == "":
		return api.Key{}, status.Errorf(codes.InvalidArgument, "the name of a %s is missing", kind.Singular)
	case kind.Namespaced && namespace == "":
		return api.Key{}, status.Errorf(codes.InvalidArgument, "%s %s: its namespace is missing", kind.Singular, name)
	case !kind.Namespaced:
		namespace = ""
	}
	return kind.Key(namespace, name), nil
}

// Explain returns the reasons of several objects, in the order of keys, with the level of detail
// of [Server.ListReasons]. The user of ctx must be able to read all of the objects.
func (s *Server) Explain(ctx context.Context, keys []api.Key) ([]*messages.Reason, error) {
	q, err := s.begin(ctx, view.List)
	if err != nil {
		return nil, err
	}
	defer q.close()
	for _, key := range keys {
		if err := q.viewer.Require(key); err != nil {
			return nil, err
		}
	}
	return q.explainAll(keys), nil
}

// CheckConnection implements [messages.WhyServer].
func (s *Server) CheckConnection(ctx context.Context, m *messages.CheckConnection) (*messages.ConnectionCheck, error) {
	if m.Namespace == "" || m.Pod == "" || m.Host == "" {
		return nil, status.Error(codes.InvalidArgument, "specify a namespace, a pod and the name of a Service")
	}
	if _, err := netip.ParseAddr(m.Host); err == nil {
		return nil, status.Errorf(codes.InvalidArgument, "%s is an IP address: specify the name of a Service", m.Host)
	}
	q, err := s.begin(ctx, view.Single)
	if err != nil {
		return nil, err
	}
	defer q.close()
	service := rules.ParseHost(m.Host, m.Namespace)
	source := api.Key{Resource: "pods", Namespace: m.Namespace, Name: m.Pod}
	for _, key := range []api.Key{source, service, {Resource: "pods", Namespace: service.Namespace}} {
		if err := q.viewer.Require(key); err != nil {
			return nil, err
		}
	}
	client := view.Get[*corev1.Pod](q.view, source)
	if client == nil {
		return nil, status.Errorf(codes.NotFound, "pod %q not found in the namespace %q", m.Pod, m.Namespace)
	}
	steps := rules.CheckConnection(q.view, m, client, q.diagnose)
	for _, step := range steps {
		q.present(step, source)
		stripDetails(step)
	}
	return &messages.ConnectionCheck{Steps: steps}, nil
}

// AskActor implements [messages.WhyServer].
func (s *Server) AskActor(ctx context.Context, m *messages.AskActor) (*messages.Reason, error) {
	q := question{s.deps.Node, m.Path, api.Key{Resource: m.Resource, Namespace: m.Namespace, Name: m.Name}}
	a, err := s.deps.Actor(ctx, q.actor, q.about)
	if err != nil {
		return nil, status.Error(codes.NotFound, err.Error())
	}
	r := reasonFrom(a, nil, q)
	local := &walk{inquiry: &inquiry{Server: s, ctx: ctx}, localOnly: true} // the caller queries the other nodes itself
	local.run(r)
	if !m.Typed { // the caller is an older agent
		stripTypes(r)
	}
	return r, nil
}

// EventMessage returns the message of e as "why" shows it to viewer.
func EventMessage(viewer *rights.Viewer, e *corev1.Event) string {
	return view.New(view.Request{}, nil, nil, viewer).Redact(view.EventText(e), api.Key{Namespace: e.Namespace}).String()
}
