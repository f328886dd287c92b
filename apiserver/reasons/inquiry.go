package reasons

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/messages"
)

const (
	historyTimeout = 2 * time.Second
	// timeReserve is the part of explainTimeout that slow logs cannot take from the queries to actors.
	timeReserve = 3 * time.Second
)

// backgroundUser reads the logs by which a check without a user chooses between causes.
var backgroundUser = &user.DefaultInfo{Name: "system:troupe:problems", Groups: []string{user.SystemPrivilegedGroup, user.AllAuthenticated}}

// inquiry is one request. It implements [view.Sources].
type inquiry struct {
	*Server
	ctx         context.Context
	view        view.View
	viewer      *rights.Viewer
	withHints   bool
	withDetails bool // for a caller in this process

	mu          sync.Mutex
	connections map[string]Agent
	cleanups    []func()
}

// begin starts an inquiry for the user of ctx, unless that user has too many. The caller must close it.
func (s *Server) begin(ctx context.Context, purpose view.Purpose) (*inquiry, error) {
	viewer := rights.Unrestricted()
	if s.deps.Viewer != nil {
		viewer = s.deps.Viewer(ctx)
	}
	end, err := viewer.BeginCall()
	if err != nil {
		return nil, err
	}
	q := s.newInquiry(ctx, purpose, viewer)
	q.cleanups = append(q.cleanups, end)
	return q, nil
}

func (s *Server) newInquiry(ctx context.Context, purpose view.Purpose, viewer *rights.Viewer) *inquiry {
	d := s.deps
	q := &inquiry{Server: s, ctx: ctx, viewer: viewer, withHints: purpose == view.Single, connections: map[string]Agent{}}
	if !d.InTurn && purpose != view.Background {
		var cancel context.CancelFunc
		q.ctx, cancel = context.WithTimeout(ctx, explainTimeout)
		q.cleanups = append(q.cleanups, cancel)
	}
	request := view.Request{Now: time.Now(), Purpose: purpose, Node: d.Node, Leader: d.Leader(), Domain: d.Domain, ClusterDNS: d.ClusterDNS, Cache: s.cache}
	q.view = view.New(request, d.Hub().Snapshot(), q, viewer)
	return q
}

func (q *inquiry) close() {
	for _, cleanup := range q.cleanups {
		cleanup()
	}
}

// require returns a gRPC error unless the user can read an object, and it exists.
func (q *inquiry) require(key api.Key) error {
	if key == problem.Cluster && !q.viewer.Unrestricted() {
		return status.Error(codes.PermissionDenied, "explaining the cluster requires the ClusterRole cluster-admin and a connection to a server node")
	}
	if q.view.Missing(key) {
		return status.Errorf(codes.NotFound, "%s %q not found%s", key.Resource, key.Name, q.undeleteAdvice(key))
	}
	return q.viewer.Require(key)
}

// undeleteAdvice continues the error for a missing PVC or namespace whose data is kept.
func (q *inquiry) undeleteAdvice(key api.Key) string {
	const advice = ", but its data is kept: %q brings it back"
	switch key.Resource {
	case api.Claims:
		for _, kept := range q.view.LastDeletions(key.Namespace) {
			switch command := persistent.UndeleteCommand(key.Namespace, key.Name); {
			case kept.Claim() != key.Name:
			case kept.EarlierNamespace:
				return fmt.Sprintf(", but its data from an earlier namespace of this name is kept: %q brings it back", command+" --earlier-namespace")
			default:
				return fmt.Sprintf(advice, command)
			}
		}
	case "namespaces":
		if len(q.view.LastDeletions(key.Name)) > 0 {
			return fmt.Sprintf(advice, persistent.UndeleteCommand(key.Name, "--all"))
		}
	}
	return ""
}

func (q *inquiry) connect(node string) (Agent, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.deps.Agent == nil {
		return nil, errors.New("this is a single-node cluster")
	}
	if q.connections[node] == nil {
		other, err := q.deps.Agent(node)
		if err != nil {
			return nil, err
		}
		q.connections[node] = other
		q.cleanups = append(q.cleanups, func() { other.Close() })
	}
	return q.connections[node], nil
}

// callAgent calls method on another node. The error is Unimplemented if the connection is not a Client.
func callAgent[Client, Request, Response any](q *inquiry, node string, method func(Client, context.Context, Request, ...grpc.CallOption) (*Response, error), m Request) (*Response, error) {
	agent, err := q.connect(node)
	if err != nil {
		return nil, err
	}
	client, ok := agent.(Client)
	if !ok {
		return nil, status.Error(codes.Unimplemented, "the agent lacks this call")
	}
	ctx, cancel := context.WithTimeout(q.ctx, agentTimeout)
	defer cancel()
	return method(client, ctx, m)
}

// Context implements [view.Sources].
func (q *inquiry) Context() context.Context { return q.ctx }

// Ask implements [view.Sources]. The error is [supervise.ErrUnknown] if the actor does not exist.
func (q *inquiry) Ask(node, actor string, about api.Key) (r *messages.Reason, err error) {
	if node == q.deps.Node {
		r, err = q.deps.Actor(q.ctx, actor, about)
	} else {
		r, err = callAgent(q, node, Agent.AskActor, &messages.AskActor{Path: actor, Resource: about.Resource, Namespace: about.Namespace, Name: about.Name, Typed: true})
	}
	switch {
	case errors.Is(err, supervise.ErrUnknown), status.Code(err) == codes.NotFound:
		return nil, supervise.ErrUnknown
	case err != nil:
		return nil, errors.New(status.Convert(err).Message())
	case r != nil:
		r = reasonFrom(proto.CloneOf(r), nil, question{node, actor, about})
	}
	return r, nil
}

// Log implements [view.Sources].
func (q *inquiry) Log(query view.LogQuery) string {
	if q.deps.Log == nil || judge.IsDown(q.view, view.NodeKey(query.Node)) {
		return ""
	}
	timeout := agentTimeout
	if deadline, ok := q.ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)-timeReserve)
	}
	if timeout <= 0 {
		q.view.RecordGap(view.GapLogs)
		return ""
	}
	ctx, cancel := context.WithTimeout(q.ctx, timeout)
	defer cancel()
	if q.view.Purpose == view.Background {
		ctx = request.WithUser(ctx, backgroundUser)
	}
	log := q.deps.Log(ctx, query)
	q.recordTimeout(view.GapLogs, ctx.Err())
	return log
}

// History implements [view.Sources].
func (q *inquiry) History(query view.HistoryQuery) *messages.ChangeList {
	if q.deps.Changes == nil {
		return nil
	}
	if q.ctx.Err() != nil {
		q.view.RecordGap(view.GapHistory)
		return nil
	}
	ctx, cancel := context.WithTimeout(q.ctx, historyTimeout)
	defer cancel()
	// The error is ignored because the history can be turned off. With Own, this server does not query the other
	// servers if its history is incomplete.
	list, _ := q.deps.Changes(ctx, &messages.ListChanges{
		Key:   &messages.ObjectKey{Resource: query.Key.Resource, Namespace: query.Key.Namespace, Name: query.Key.Name},
		Since: why.Time(query.Since), Until: why.Time(query.Until), Before: query.Before, Limit: query.Limit, Whole: query.Whole, Own: true,
	})
	q.recordTimeout(view.GapHistory, ctx.Err())
	return list
}
