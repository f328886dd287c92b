package agentapi

import (
	"context"
	"strings"

	"google.golang.org/grpc/metadata"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/internal/actorview"
	"github.com/troupe-sh/troupe/messages"
)

// requestedOutline returns the value of [actorview.OutlineKey] in a call, or "".
func requestedOutline(ctx context.Context) string {
	return strings.Join(metadata.ValueFromIncomingContext(ctx, actorview.OutlineKey), ",")
}

// authorizedAs returns the name under which a call of method is authorized.
func authorizedAs(ctx context.Context, method string) string {
	if method == messages.Agent_ListActors_FullMethodName && requestedOutline(ctx) != "" {
		return method + "/outline"
	}
	return method
}

// outline returns what another node can see of an actor. Paths and failures name the objects of any tenant, so the
// actor's kind replaces its path, and no other text remains.
func outline(a supervise.Status) supervise.Status {
	return supervise.Status{Path: a.Kind, Kind: a.Kind, State: a.State, Restarts: a.Restarts, LastFailureAt: a.LastFailureAt}
}

// outlineNodes implements [actorview.OutlineNodes].
func (s *Server) outlineNodes() *messages.ActorList {
	l := &messages.ActorList{}
	if s.deps.Nodes != nil {
		for _, node := range s.deps.Nodes() {
			l.Actors = append(l.Actors, &messages.Actor{Node: node})
		}
	}
	return l
}
