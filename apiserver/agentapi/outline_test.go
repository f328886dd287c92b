package agentapi

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/internal/actorview"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

// oneActor is a tree with a single actor.
type oneActor supervise.Status

func (a oneActor) Actors() []supervise.Status { return []supervise.Status{supervise.Status(a)} }
func (oneActor) Fail(string) error            { return nil }

// The client is authorized only for the outline, as another node is.
func TestAnOutlineNamesNoObject(t *testing.T) {
	const name = "finance.payroll"
	failedAt := time.Unix(1700000000, 0)
	actor := oneActor{
		Path: "node/pods/" + name, Kind: "node/pods/*", Why: name, State: supervise.Failed, Restarts: 5,
		LastFailure: name, LastFailureAt: failedAt, LastStack: name, Supervision: supervise.Supervision{Supervisor: name},
	}
	address := listen(t, Deps{
		Version: &messages.Version{Node: "n1"},
		Trees:   func() []Trees { return []Trees{actor} },
		Nodes:   func() []string { return []string{"n1", "n2"} },
		Allow: func(_ context.Context, method string) error {
			if method != "/troupe.v1.Agent/ListActors/outline" {
				return errors.New("forbidden")
			}
			return nil
		},
	})
	conn := must.Get(grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials())))(t)
	defer conn.Close()
	agent := messages.NewAgentClient(conn)
	outlined := metadata.AppendToOutgoingContext(t.Context(), actorview.OutlineKey, actorview.OutlineActors)

	want := []*messages.Actor{{Node: "n1", Path: "node/pods/*", Kind: "node/pods/*", State: "Failed", Restarts: 5, LastFailureTime: timestamppb.New(failedAt)}}
	if d := cmp.Diff(want, must.Get(agent.ListActors(outlined, &messages.ListActors{}))(t).Actors, protocmp.Transform()); d != "" {
		t.Error(d)
	}
	if guessed := must.Get(agent.ListActors(outlined, &messages.ListActors{Match: name}))(t); len(guessed.Actors) > 0 {
		t.Errorf("a filter confirms the name: %v", guessed)
	}
	nodes := must.Get(agent.ListActors(metadata.AppendToOutgoingContext(t.Context(), actorview.OutlineKey, actorview.OutlineNodes), &messages.ListActors{}))(t)
	if d := cmp.Diff([]*messages.Actor{{Node: "n1"}, {Node: "n2"}}, nodes.Actors, protocmp.Transform()); d != "" {
		t.Error(d)
	}
	if _, err := agent.ListActors(t.Context(), &messages.ListActors{}); status.Code(err) != codes.PermissionDenied {
		t.Errorf("the full list: got %v, want a refusal", err)
	}
	if _, err := agent.RestartActor(outlined, &messages.RestartActor{Path: actor.Path}); status.Code(err) != codes.PermissionDenied {
		t.Errorf("a restart: got %v, want a refusal", err)
	}
}
