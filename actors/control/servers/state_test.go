package servers

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
)

// state.next compares the server Nodes with Raft's members (servers, from ID to address). It returns one member to
// add or remove, or else when to check again. The leader has the ID 1. A member without a Node is removed after
// orphanGrace. Address changes are not handled here.

func node(name, id, address string) *corev1.Node {
	return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{api.JournalAnnotation: id, api.AddressAnnotation: address}}}
}

// orphanGrace is 10 s, so 6 s remain after 4 s. With nothing to do, the next check is after resyncPeriod.
func TestNextMembershipChange(t *testing.T) {
	plain := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "w"}}
	three := []*corev1.Node{node("a", "1", "a:1"), node("b", "2", "b:1"), node("c", "3", "c:1"), plain}
	for name, c := range map[string]struct {
		nodes   []*corev1.Node
		servers map[string]string
		after   time.Duration // the time between the first and second call
		want    *change
		again   time.Duration
	}{
		"all is well":                      {three, map[string]string{"1": "a:1", "2": "b:1", "3": "c:1"}, 0, nil, resyncPeriod},
		"one joined":                       {three, map[string]string{"1": "a:1", "2": "b:1"}, 0, &change{id: "3", address: "c:1"}, 0},
		"two joined":                       {three, map[string]string{"1": "a:1"}, 0, &change{id: "2", address: "b:1"}, 0},
		"two exchanged their addresses":    {three, map[string]string{"1": "a:1", "2": "c:1", "3": "b:1"}, 0, nil, resyncPeriod},
		"the leader's address changed":     {three, map[string]string{"1": "x:1", "2": "b:1", "3": "c:1"}, 0, nil, resyncPeriod},
		"a node without an address":        {[]*corev1.Node{node("a", "1", "a:1"), node("b", "2", "")}, map[string]string{"1": "a:1"}, 0, nil, resyncPeriod},
		"one has no node, for a moment":    {three[:2], map[string]string{"1": "a:1", "2": "b:1", "3": "c:1"}, 4 * time.Second, nil, 6 * time.Second},
		"one's node was deleted":           {three[:2], map[string]string{"1": "a:1", "2": "b:1", "3": "c:1"}, orphanGrace, &change{id: "3", remove: true}, 0},
		"the leader's node is not written": {nil, map[string]string{"1": "a:1"}, orphanGrace, nil, resyncPeriod},
		"the leader's node was deleted":    {three[1:], map[string]string{"1": "a:1", "2": "b:1", "3": "c:1"}, orphanGrace, &change{id: "1", remove: true}, 0},
		"a join waits for a removal":       {three, map[string]string{"1": "a:1", "2": "b:1", "4": "c:1"}, 0, nil, orphanGrace},
		"removing comes before adding":     {three, map[string]string{"1": "a:1", "2": "b:1", "4": "c:1"}, orphanGrace, &change{id: "4", remove: true}, 0},
		"a join before the leader's node":  {three[1:], map[string]string{"1": "a:1", "2": "b:1"}, 0, &change{id: "3", address: "c:1"}, 0},
		"the lowest ID is removed first":   {three[:1], map[string]string{"1": "a:1", "2": "b:1", "3": "c:1"}, orphanGrace, &change{id: "2", remove: true}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			s := state{self: "1"}
			now := time.Unix(1000, 0)
			got, again := s.next(c.nodes, c.servers, now)
			if c.after > 0 {
				if got != nil {
					t.Fatalf("got the change %+v before the grace period, want none", got)
				}
				got, again = s.next(c.nodes, c.servers, now.Add(c.after))
			}
			if d := cmp.Diff(c.want, got, cmp.AllowUnexported(change{})); d != "" {
				t.Error(d)
			}
			if again != c.again {
				t.Errorf("again in %s, want %s", again, c.again)
			}
		})
	}
}

func TestLeaderWithDeletedNodeStepsDown(t *testing.T) {
	servers := map[string]string{"1": "a:1", "2": "b:1"}
	both := []*corev1.Node{node("a", "1", "a:1"), node("b", "2", "b:1")}
	now := time.Unix(1000, 0)
	s := state{self: "1"}
	for i, c := range []struct {
		nodes []*corev1.Node
		want  *change
	}{
		{both[1:], nil}, // its Node may not have been written yet
		{both, nil},
		{both[1:], &change{id: "1", remove: true}},
		{nil, nil}, // there is no successor
	} {
		got, _ := s.next(c.nodes, servers, now)
		if d := cmp.Diff(c.want, got, cmp.AllowUnexported(change{})); d != "" {
			t.Errorf("call %d: %s", i, d)
		}
	}
}

func TestRecreatedNodeResetsTheGracePeriod(t *testing.T) {
	s := state{self: "1"}
	servers := map[string]string{"1": "a:1", "2": "b:1"}
	both := []*corev1.Node{node("a", "1", "a:1"), node("b", "2", "b:1")}
	now := time.Unix(1000, 0)
	for i, nodes := range [][]*corev1.Node{both[:1], both, both[:1]} {
		if got, _ := s.next(nodes, servers, now.Add(time.Duration(i)*(orphanGrace-time.Second))); got != nil {
			t.Errorf("call %d: unexpected change %+v", i, got)
		}
	}
}

func TestFailedChangeDoesNotBlockOthers(t *testing.T) {
	s := state{self: "1", failed: map[change]bool{}}
	all := []*corev1.Node{node("a", "1", "a:1"), node("b", "2", "b:1"), node("c", "3", "c:1")}
	servers := map[string]string{"1": "a:1", "4": "d:1", "5": "e:1"}
	now := time.Unix(1000, 0)
	s.next(all, servers, now)
	now = now.Add(orphanGrace)
	for range 2 { // starts over once all changes have failed
		for _, want := range []change{{id: "4", remove: true}, {id: "5", remove: true}, {id: "2", address: "b:1"}, {id: "3", address: "c:1"}} {
			got, _ := s.next(all, servers, now)
			if got == nil || *got != want {
				t.Fatalf("%+v, want %+v", got, want)
			}
			s.failed[*got] = true
		}
		if got, again := s.next(all, servers, now); got != nil || again != retryDelay {
			t.Errorf("got %+v and a retry in %s, want no change until retryDelay", got, again)
		}
	}
	// A leader whose own Node is deleted steps down first.
	if got, _ := s.next(all[1:], servers, now); got == nil || *got != (change{id: "1", remove: true}) {
		t.Errorf("got change %+v, want the leader's removal", got)
	}
}
