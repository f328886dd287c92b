package dashboard_test

import (
	"fmt"
	"path"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"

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

func TestAFamilyStartsWithTheMembersThatStandOut(t *testing.T) {
	w := familyWorld(t, map[string]*messages.Actor{
		"quiet":     {State: "Running"},
		"recovered": {State: "Running", Restarts: 2},
		"broken":    {State: "Failed", Restarts: 5, LastFailure: "no disk", RetryTime: timestamppb.New(time.Now().Add(time.Hour))},
		"hanging":   {State: "Running", OldestCall: &messages.ActorCall{Name: "mount", Age: durationpb.New(3 * time.Minute), Overdue: true}},
	})
	page := text(w.get("actors").Body.String())
	shows(t, page, "6 actors", "7 restarts", "pods 1 Failed, 3 Running one for one, 5 in 10m",
		"broken Suspended 5 restarts no disk", "hanging Overdue mount has not returned for 3m0s", "recovered 2 restarts", "quiet")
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

// running returns healthy actors. A name with a dot is that of a family's member.
func running(paths ...string) (all []*messages.Actor) {
	for _, p := range paths {
		a := &messages.Actor{Path: p, Kind: p, State: "Running"}
		if dir, name := path.Split(p); strings.Contains(name, ".") {
			a.Kind = dir + "*"
		}
		all = append(all, a)
	}
	return all
}

// followerWorld has four nodes. n1 serves the dashboard, n2 leads, n3 is not Ready but responds, and n4 is unreachable.
func followerWorld(t *testing.T) *world {
	w := newWorld(t)
	w.page.Leader = func() string { return "n2" }
	w.down = "n4"
	w.put(w.node("n1", corev1.ConditionTrue), w.node("n2", corev1.ConditionTrue), w.node("n3", corev1.ConditionFalse), w.node("n4", corev1.ConditionUnknown))
	w.actors["n1"] = running("node", "node/images")
	w.actors["n2"] = running("control", "control/controllers", "control/controllers/scheduler", "node", "node/routes")
	w.actors["n3"] = running("node", "node/volumes")
	failed := w.actors["n3"][1]
	failed.Restarts, failed.LastFailure, failed.LastFailureTime = 3, "no disk", timestamppb.New(w.now.Add(-3*time.Hour))
	return w
}

func TestAFollowerShowsTheControlTreeAndEveryNodesRestarts(t *testing.T) {
	w := followerWorld(t)
	page := w.get("actors").Body.String()
	shows(t, text(page), "Restarts on all nodes", "n3 3 node/volumes 3 restarts, failed 3h ago: no disk", "n4 unknown", "2 other nodes 0",
		"on the leader, n2", "scheduler", "Node n1", "images")
	omits(t, page, "node%2Froutes")
	shows(t, page, "actors?at=control%2Fcontrollers%2Fscheduler&amp;node=n2")
	shows(t, w.get("actors?q=sched").Body.String(), "actors?at=control%2Fcontrollers%2Fscheduler&amp;node=n2")
	// A link from the time when n1 led.
	shows(t, text(w.get("actors?node=n1&at=control/controllers/scheduler").Body.String()), "n2 / control / controllers / scheduler")
}

func TestTheActorsPageShowsWhatIsReachable(t *testing.T) {
	w := followerWorld(t)
	shows(t, text(w.get("actors?node=n4").Body.String()), "Cannot list the actors of node n4", "node/volumes", "scheduler")
	w.down = "n2"
	shows(t, text(w.get("actors").Body.String()), "Cannot list the actors of node n2", "n2 unknown", "Node n1", "images")
	w.page.Leader = func() string { return "" }
	shows(t, text(w.get("actors").Body.String()), "this server knows no leader", "node/volumes", "Node n1", "images")
}

func TestPodsAndServicesGetMoreRoomThanHostServices(t *testing.T) {
	w := newWorld(t)
	w.actors["n1"] = running("host", "host/api-socket", "host/containerd", "node", "node/clock", "node/pods", "node/proxy", "node/proxy/shop.db",
		"control", "control/controllers", "control/controllers/accounts", "control/controllers/jobs", "control/controllers/jobs/shop.report",
		"control/controllers/services", "control/controllers/services/shop.web")
	w.actors["n1"][2].Restarts = 1
	for i := range 15 {
		w.actors["n1"] = append(w.actors["n1"], running(fmt.Sprintf("node/pods/shop.web-%02d", i))...)
	}
	page := text(w.get("actors").Body.String())
	shows(t, page, "services 1 Running shop.web", "jobs 1 Running", "accounts",
		"pods 15 Running shop.web-00", "shop.web-11 and 3 more", "proxy 1 Running shop.db", "clock", "host 2 Running containerd 1 restart")
	omits(t, page, "api-socket", "shop.report", "Restarts on all nodes")
	shows(t, w.get("actors?at=host").Body.String(), "api-socket")
}
