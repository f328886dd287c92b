package agentapi

import (
	"context"

	"google.golang.org/grpc/metadata"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/internal/actorview"
	"github.com/troupe-sh/troupe/messages"
)

// wantsOutline reports whether a call of ListActors has [actorview.OutlineKey].
func wantsOutline(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, actorview.OutlineKey)) > 0
}

// authorizedAs returns the name under which a call of method is authorized.
func authorizedAs(ctx context.Context, method string) string {
	if method == messages.Agent_ListActors_FullMethodName && wantsOutline(ctx) {
		return method + "/outline"
	}
	return method
}

// outline returns what another node can see of an actor. Paths and failures name the objects of any tenant, so the
// actor's kind replaces its path, and no other text remains.
func outline(a supervise.Status) supervise.Status {
	return supervise.Status{Path: a.Kind, Kind: a.Kind, State: a.State, Restarts: a.Restarts, LastFailureAt: a.LastFailureAt}
}
