package sim

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/liveness"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/node/heartbeat"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// TestLeaderHandlesHeartbeatsOfAThousandNodes starts all nodes simultaneously, as after a power failure. The
// leader must mark none unreachable and renew every lease, and the heartbeats must soon spread out.
func TestLeaderHandlesHeartbeatsOfAThousandNodes(t *testing.T) {
	if report := try(t.Name(), max(*oneSeed, 1), thousandNodes, false); report != "" {
		t.Error(report)
	}
}

// thousandNodes runs the real heartbeat and liveness actors in virtual time. Each node sends a heartbeat per second,
// and each response renews its lease; 90% of those renewals are required. The registry, which commits writes, is a fake
// that fails the test: the leader has nothing to write while all nodes stay Ready.
func thousandNodes(w *World) {
	const (
		nodeCount = 1000
		duration  = 2 * time.Minute
		bucket    = 10 * time.Millisecond
		minLeases = int(duration/time.Second) * 9 / 10 // the minimum per node
	)
	w.Wire.Loss, w.Stall = 0, 20*time.Millisecond // one step in a thousand stalls, and the leader takes a thousand per second
	leader, workers := w.Host("leader"), w.Host("machines")
	verified := 0
	start(w, leader, supervise.Leaf("registry", "", func() actor.Actor {
		return actor.ReceiveFunc(func(ctx actor.Context) {
			switch m := ctx.Message().(type) {
			case *command.Sync:
				ctx.Respond(&command.Synced{})
			case *command.Commit:
				w.Failf("the leader writes %s", m.Changes[0].Key)
			}
		})
	}), supervise.Leaf("liveness", "", liveness.New(liveness.Config{
		Deps: reconcile.Deps{
			Hub: journal.NewHub(readyNodes(w, nodeCount)), Kernel: leader.Kernel(),
			Registry: func() *actor.PID { return leader.System.NewLocalPID("node/registry") },
		},
		Epoch:  journal.Epoch{Incarnation: 1, Term: 1},
		Verify: func(context.Context) error { verified++; return nil },
	})))
	w.Run(time.Second)

	began, arrived := w.now, map[time.Duration]int{} // heartbeats per interval of length bucket
	leases := make([]countedLease, nodeCount)
	var all []supervise.Node
	for i := range nodeCount {
		name := fmt.Sprintf("m%d", i)
		all = append(all, supervise.Leaf(name, "", heartbeat.New(heartbeat.Config{
			Kernel: workers.Kernel(), Log: slog.New(slog.DiscardHandler), Node: name, Lease: &leases[i],
			Leader: func() *actor.PID {
				arrived[(w.now-began)/bucket]++
				return actor.NewPID("leader", "node/liveness")
			},
			Registry: func() *actor.PID { return actor.NewPID("leader", "node/registry") },
		})))
	}
	start(w, workers, all...)
	w.Run(duration)

	// An even spread would put 10 heartbeats in each bucket. The limit is 100 at first, and 33 after a minute.
	for at, n := range arrived {
		most := nodeCount / 10 // after one second they are spread over 200 ms
		if at*bucket > time.Minute {
			most = nodeCount / 30
		}
		if at*bucket > time.Second/2 && n > most {
			w.Failf("%d heartbeats arrived at %s, want at most %d", n, at*bucket, most)
		}
	}
	for i := range leases {
		if n := leases[i].n; n < minLeases {
			w.Failf("m%d was given %d leases in %s, want at least %d", i, n, duration, minLeases)
		}
	}
	// The leader collects heartbeats for 25 ms, so that they share one leadership check.
	if most := int(duration / (25 * time.Millisecond)); verified > most {
		w.Failf("the leader verified its leadership %d times in %s, want at most %d", verified, duration, most)
	}
}

// countedLease counts how often it is extended.
type countedLease struct{ n int }

// Extend implements heartbeat.Lease.
func (l *countedLease) Extend(context.Context, time.Time, time.Duration) error {
	l.n++
	return nil
}

// readyNodes returns a state with n Ready nodes.
func readyNodes(w *World, n int) *journal.State {
	s := journal.NewState(api.Decode)
	e := journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}}
	for i := range n {
		node := &corev1.Node{
			TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Node"}, ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("m%d", i), UID: "x"},
			Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
		}
		value, err := api.Encode(node)
		if err != nil {
			w.Failf("%v", err)
		}
		e.Changes = append(e.Changes, journal.Change{Key: api.KeyOf(node), Value: value})
	}
	after, err := s.Apply(1, e)
	if err != nil {
		w.Failf("%v", err)
	}
	return after
}
