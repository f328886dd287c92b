package liveness

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// The leader tracks each node's heartbeats. After a timeout of 4 s, the node's Ready condition becomes Unknown, and
// about a second later it gets the unreachable taint. Each heartbeat response grants a 15 s lease for running
// at-most-once pods. The leader marks the lease as expired after a further margin, so that those pods can be
// replaced.

// world drives a state whose Node changes are applied immediately.
type world struct {
	t      *testing.T
	s      *state
	now    time.Time
	nodes  []*corev1.Node
	mute   map[string]bool
	faults map[string]liveness.Fault

	responding  []string // to Raft
	transferred bool
}

// newWorld returns a new leader with the Ready nodes n1, n2 and so on. An empty Patience selects the default timeouts.
// The margin is 3 s, so a lease is marked as expired 18 s after it was granted.
func newWorld(t *testing.T, nodes int) *world {
	w := &world{t: t, s: newState(liveness.Patience{}), now: time.Unix(1000, 0), mute: map[string]bool{}}
	for i := range nodes {
		w.nodes = append(w.nodes, &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("n", i+1), ResourceVersion: "1"},
			Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
		})
	}
	w.s.begin(w.nodes, w.now)
	return w
}

// run advances time by d. Each node that is not muted sends a heartbeat every second.
func (w *world) run(d time.Duration) {
	w.t.Helper()
	for end := w.now.Add(d); w.now.Before(end); {
		w.now = w.now.Add(tickEvery)
		for _, n := range w.nodes {
			if w.now.UnixMilli()%1000 == 0 && !w.mute[n.Name] {
				w.s.markAlive(n.Name, w.now)
				w.s.recordFault(n.Name, w.faults[n.Name], w.now)
				w.s.grantLease(n.Name, w.now)
			}
		}
		w.s.detectIsolation(w.responding, w.now)
		w.transferred = w.s.beginTransfer(w.now) || w.transferred
		w.s.tick(w.now)
		w.write()
	}
}

// write applies decisions until there are no more changes.
func (w *world) write() {
	for range 5 {
		changes := w.s.decide(w.nodes, func(api.Key) api.Object { return nil }, w.now)
		if len(changes) == 0 {
			return
		}
		for _, c := range changes {
			if c.Op == command.Create {
				continue // an event
			}
			n := c.Object.(*corev1.Node).DeepCopy()
			i := slices.IndexFunc(w.nodes, func(o *corev1.Node) bool { return o.Name == n.Name })
			w.nodes[i] = n
		}
		w.s.observeNodes(w.nodes, w.now)
	}
	w.t.Error("the decisions do not converge")
}

// unhealthyNodes lists the unhealthy Nodes with their Ready status. "away" is the unreachable taint, and "ended" an
// expired lease.
func (w *world) unhealthyNodes() string {
	var all []string
	for _, n := range w.nodes {
		words := []string{}
		if !nodecondition.IsReady(n) {
			words = append(words, string(nodecondition.Ready(n).Status))
		}
		if hasUnreachableTaint(n) {
			words = append(words, "away")
		}
		if n.Annotations[liveness.LeaseEnded] != "" {
			words = append(words, "ended")
		}
		if len(words) > 0 {
			all = append(all, n.Name+" "+strings.Join(words, " "))
		}
	}
	return strings.Join(all, ", ")
}

func (w *world) wantUnhealthy(when, want string) {
	w.t.Helper()
	if got := w.unhealthyNodes(); got != want {
		w.t.Errorf("%s: %q, want %q", when, got, want)
	}
}

func (w *world) stopHeartbeats(names ...string) {
	for _, n := range names {
		w.mute[n] = true
	}
}

func TestUnreachableNodeIsTainted(t *testing.T) {
	w := newWorld(t, 2)
	w.run(20 * time.Second)
	w.wantUnhealthy("all send heartbeats", "")
	w.stopHeartbeats("n2")
	w.run(3500 * time.Millisecond)
	w.wantUnhealthy("before the timeout", "")
	w.run(time.Second)
	w.wantUnhealthy("after the timeout", "n2 Unknown")
	w.run(1500 * time.Millisecond)
	w.wantUnhealthy("once the failure is confirmed", "n2 Unknown away")
	w.run(11 * time.Second)
	w.wantUnhealthy("while its lease may be valid", "n2 Unknown away")
	w.run(2 * time.Second)
	w.wantUnhealthy("when its lease has ended", "n2 Unknown away ended")
	w.mute = map[string]bool{}
	w.run(time.Second)
	w.wantUnhealthy("heartbeats resume, but only the node sets Ready", "n2 Unknown")
}

func TestOnlyHealthyNodesGetALease(t *testing.T) {
	w := newWorld(t, 2)
	w.run(2 * time.Second)
	if got := w.s.grantLease("n2", w.now); got != 15*time.Second {
		t.Errorf("a healthy node gets a lease of %v", got)
	}
	if got := w.s.grantLease("n9", w.now); got != 0 {
		t.Errorf("an unknown node gets a lease of %v, want 0", got)
	}
	w.stopHeartbeats("n2")
	w.run(8 * time.Second)
	w.wantUnhealthy("unreachable", "n2 Unknown away")
	w.s.markAlive("n2", w.now)
	if got := w.s.grantLease("n2", w.now); got != 0 {
		t.Errorf("a tainted node gets a lease of %v, want 0", got)
	}
	w.write()
	w.wantUnhealthy("heartbeats resume", "n2 Unknown")
	if got := w.s.grantLease("n2", w.now.Add(leaseCooldown/2)); got != 0 {
		t.Errorf("lease during the cooldown: %v, want 0", got)
	}
	if got := w.s.grantLease("n2", w.now.Add(leaseCooldown)); got != 15*time.Second {
		t.Errorf("lease after the cooldown: %v", got)
	}
}

func TestTheLeaseOfTheLastTermIsWaitedFor(t *testing.T) {
	w := newWorld(t, 2)
	w.stopHeartbeats("n2")
	w.run(17 * time.Second) // since the start of the term, in which n2 got no lease
	w.wantUnhealthy("while a lease of the last leader may be valid", "n2 Unknown away")
	w.run(1500 * time.Millisecond)
	w.wantUnhealthy("afterwards", "n2 Unknown away ended")
}

// If at least three nodes, and more than a third of all, fail together, the network is the likelier cause. Their
// taints then wait five minutes. A node that returns stays Unknown here, because only its agent sets Ready.
// The "period" is the timeout of 4 s. Failures within it count as together. Once too few nodes are down for a mass
// failure, they get another period before they are tainted.
func TestMassFailureDelaysTaints(t *testing.T) {
	few := "n1 Unknown away, n2 Unknown away"
	held := "n1 Unknown, n2 Unknown, n3 Unknown, n4 Unknown"
	w := newWorld(t, 9)
	w.run(time.Second)
	w.stopHeartbeats("n1", "n2")
	w.run(10 * time.Second)
	w.wantUnhealthy("two nodes are no mass failure", few)

	w = newWorld(t, 9)
	w.run(time.Second)
	w.stopHeartbeats("n1", "n2", "n3")
	w.run(10 * time.Second)
	w.wantUnhealthy("a third is not more than a third", few+", n3 Unknown away")

	w = newWorld(t, 9)
	w.run(time.Second)
	w.stopHeartbeats("n1", "n2")
	w.run(time.Second)
	w.stopHeartbeats("n3", "n4")
	w.run(10 * time.Second)
	w.wantUnhealthy("four of nine, within a period", held)
	w.run(280 * time.Second)
	w.wantUnhealthy("for less than five minutes", held)
	w.run(30 * time.Second)
	w.wantUnhealthy("for five minutes", "n1 Unknown away ended, n2 Unknown away ended, n3 Unknown away ended, n4 Unknown away ended")

	w = newWorld(t, 9)
	w.run(time.Second)
	w.stopHeartbeats("n1", "n2", "n3", "n4")
	w.run(30 * time.Second)
	delete(w.mute, "n3")
	delete(w.mute, "n4")
	w.run(4 * time.Second)
	w.wantUnhealthy("most are back, and the others have a period to follow them", held)
	delete(w.mute, "n2")
	w.run(2 * time.Second)
	w.wantUnhealthy("one followed", held)
	w.run(10 * time.Second)
	w.wantUnhealthy("the last did not", "n1 Unknown away ended, n2 Unknown, n3 Unknown, n4 Unknown")

	w = newWorld(t, 9)
	w.run(time.Second)
	w.stopHeartbeats("n1", "n2", "n3", "n4")
	w.run(30 * time.Second)
	delete(w.mute, "n3")
	delete(w.mute, "n4")
	w.run(7 * time.Second)
	w.wantUnhealthy("most are back: the others are not", "n1 Unknown away ended, n2 Unknown away ended, n3 Unknown, n4 Unknown")

	w = newWorld(t, 9)
	w.run(time.Second)
	w.stopHeartbeats("n1", "n2")
	w.run(30 * time.Second)
	w.stopHeartbeats("n3", "n4")
	w.run(10 * time.Second)
	w.wantUnhealthy("failures at different times", "n1 Unknown away ended, n2 Unknown away ended, n3 Unknown away, n4 Unknown away")
}

func TestEarlierFailuresDoNotCountAsMassFailure(t *testing.T) {
	w := newWorld(t, 5)
	for i := range 2 {
		w.nodes[i].Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute}}
		w.nodes[i].Status.Conditions[0].Status = corev1.ConditionUnknown
	}
	w.s = newState(liveness.Patience{})
	w.s.begin(w.nodes, w.now)
	w.stopHeartbeats("n1", "n2", "n3")
	w.run(2 * time.Second)
	w.wantUnhealthy("taints survive a change of leader", "n1 Unknown away, n2 Unknown away")
	w.run(6 * time.Second)
	w.wantUnhealthy("a third node fails", "n1 Unknown away, n2 Unknown away, n3 Unknown away")
}

func TestStalledLeaderRestartsTimeouts(t *testing.T) {
	w := newWorld(t, 2)
	w.run(2 * time.Second)
	w.now = w.now.Add(30 * time.Second) // the leader was frozen and received no heartbeats
	w.s.tick(w.now)
	w.write()
	w.wantUnhealthy("right after the stall", "")
	w.stopHeartbeats("n2")
	w.run(3 * time.Second)
	w.wantUnhealthy("before the timeout", "")
	w.run(4 * time.Second)
	w.wantUnhealthy("afterwards; while it was frozen it gave no lease", "n2 Unknown away ended")
	w.now = w.now.Add(30 * time.Second)
	w.s.tick(w.now)
	w.write()
	w.wantUnhealthy("a second stall changes nothing", "n2 Unknown away ended")
}

func TestStatusUpdateCountsAsHeartbeat(t *testing.T) {
	w := newWorld(t, 2)
	w.run(time.Second)
	w.stopHeartbeats("n2")
	w.run(5 * time.Second)
	w.wantUnhealthy("unreachable", "n2 Unknown")
	w.nodes[1] = w.nodes[1].DeepCopy()
	w.nodes[1].Status.Conditions[0].Status = corev1.ConditionTrue
	w.s.observeNodes(w.nodes, w.now)
	w.write()
	w.wantUnhealthy("its report came, its heartbeats do not", "")
	w.run(3 * time.Second)
	w.wantUnhealthy("before the timeout", "")
	w.run(1 * time.Second)
	w.wantUnhealthy("after the timeout", "n2 Unknown")
}

func TestNodeWithoutHeartbeatsIsUnknown(t *testing.T) {
	w := newWorld(t, 1)
	w.nodes = append(w.nodes, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2", ResourceVersion: "1"}})
	w.s.observeNodes(w.nodes, w.now)
	w.stopHeartbeats("n2")
	w.run(findLeaderTime)
	w.wantUnhealthy("a Node without an agent", "n2 Unknown")
	c := w.nodes[1].Status.Conditions[0]
	if c.Reason != "NodeStatusNeverUpdated" || c.Message != "Kubelet never posted node status." {
		t.Errorf("got %+v, want NodeStatusNeverUpdated", c)
	}
}

// A new leader extends the first timeout by a second for every reconnectsPerSecond nodes.
func TestANewLeaderOfManyNodesWaitsForThemToReconnect(t *testing.T) {
	w := newFaultyWorld(t, 1, 3*reconnectsPerSecond, "")
	w.mute["n1"] = true
	w.run(6500 * time.Millisecond)
	if got := w.unhealthyNodes(); got != "" {
		t.Fatalf("before the grace period of 4 s + 3 s has passed: %s, want none", got)
	}
	w.run(500 * time.Millisecond)
	if got, want := w.unhealthyNodes(), "n1 Unknown"; got != want {
		t.Fatalf("after the grace period: %q, want %q", got, want)
	}
	w.mute["n1"], w.mute["n2"] = false, true
	w.run(4 * time.Second)
	if got := nodecondition.Ready(w.nodes[1]).Status; got != corev1.ConditionUnknown {
		t.Errorf("a later failure must take only the usual 4 s to detect, but Ready is %s", got)
	}
}

// n1 is the previous leader, which has vanished. n2 is a server, and n3 a worker node that is slow to find the new leader.
func TestANewLeaderWaitsForWorkerNodesToFindIt(t *testing.T) {
	newTerm := func(t *testing.T) *world {
		w := newFaultyWorld(t, 2, 1, "")
		w.stopHeartbeats("n1", "n3")
		return w
	}
	t.Run("no longer than the timeout if they report in time", func(t *testing.T) {
		w := newTerm(t)
		w.mute["n3"] = false
		w.run(4 * time.Second)
		w.wantUnhealthy("after the timeout", "n1 Unknown")
	})
	t.Run("until the last one has reported", func(t *testing.T) {
		w := newTerm(t)
		w.run(4500 * time.Millisecond)
		w.wantUnhealthy("after the timeout", "")
		w.mute["n3"] = false
		w.run(500 * time.Millisecond)
		w.wantUnhealthy("after its first heartbeat", "n1 Unknown")
	})
	t.Run("for a limited time", func(t *testing.T) {
		w := newTerm(t)
		w.run(findLeaderTime - tickEvery)
		w.wantUnhealthy("before the limit", "")
		w.run(tickEvery)
		w.wantUnhealthy("at the limit", "n1 Unknown, n3 Unknown")
	})
	t.Run("unless they were down before", func(t *testing.T) {
		w := newTerm(t)
		w.nodes[2].Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute}}
		w.s.begin(w.nodes, w.now)
		w.run(4 * time.Second)
		w.wantUnhealthy("after the timeout", "n1 Unknown, n3 Unknown away")
	})
}
