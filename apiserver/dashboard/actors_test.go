package dashboard_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/troupe-sh/troupe/messages"
)

// familyWorld has the family node/pods, whose members get their paths and their supervision here.
func familyWorld(t *testing.T, members map[string]*messages.Actor) *world {
	w := newWorld(t)
	w.actors["n1"] = []*messages.Actor{{Path: "node", State: "Running"}, {Path: "node/pods", State: "Running"}}
	for name, a := range members {
		a.Path, a.Kind = "node/pods/"+name, "node/pods/*"
		a.Supervision = &messages.ActorSupervision{
			Supervisor: "node/pods", Strategy: "one for one", RestartLimit: 5, Period: durationpb.New(10 * time.Minute),
			RestartsLeft: 2, AtLimit: messages.ActorLimitAction_ACTOR_LIMIT_ACTION_SUSPEND,
		}
		w.actors["n1"] = append(w.actors["n1"], a)
	}
	return w
}

func TestAFoldedFamilyShowsOnlyTheMembersThatStandOut(t *testing.T) {
	w := familyWorld(t, map[string]*messages.Actor{
		"quiet":     {State: "Running"},
		"recovered": {State: "Running", Restarts: 2},
		"broken":    {State: "Failed", Restarts: 5, LastFailure: "no disk", RetryTime: timestamppb.New(time.Now().Add(time.Hour))},
		"hanging":   {State: "Running", OldestCall: &messages.ActorCall{Name: "mount", Age: durationpb.New(3 * time.Minute), Overdue: true}},
	})
	page := text(w.get("actors").Body.String())
	shows(t, page, "6 actors", "7 restarts", "pods 1 Failed, 3 Running one for one, 5 in 10m",
		"broken Suspended 5 restarts no disk", "hanging Overdue mount has not returned for 3m0s", "recovered 2 restarts")
	omits(t, page, "quiet")
	shows(t, w.get("actors?at=node/pods").Body.String(), "at=node%2Fpods%2Fquiet")
	shows(t, text(w.get("actors?at=node/pods/broken").Body.String()),
		"Supervisor node/pods", "Strategy one for one", "Restart limit 5 in 10m, 2 left; then it is retried with a growing delay", "Next retry in")
}

func TestManyFailedMembersDoNotFillTheTree(t *testing.T) {
	members := map[string]*messages.Actor{}
	for i := range 100 {
		members[fmt.Sprint("web-", i)] = &messages.Actor{State: "Failed"}
	}
	page := text(familyWorld(t, members).get("actors").Body.String())
	shows(t, page, "100 Failed", "and 92 more")
	if n := strings.Count(page, "web-"); n != 8 {
		t.Errorf("the tree has %d members, want 8", n)
	}
}
