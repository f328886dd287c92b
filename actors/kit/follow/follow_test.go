package follow_test

import (
	"testing"
	"testing/synctest"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// An aspect is one projection of an object, here a Node's spec.unschedulable. The watcher is notified once at the
// start, and then only when an object is added or deleted or its aspect changes. The counts are cumulative.
func TestAnAspectIsReportedOnlyWhenItChanges(t *testing.T) {
	// The hub is a node's copy of the cluster state. Publishing a change sends Woken to the actors that follow it.
	hub, notifications := journal.NewHub(journal.NewState(api.Decode)), 0
	cordons := follow.Aspect(hub, "nodes", func(o api.Object) bool { return o.(*corev1.Node).Spec.Unschedulable }, func(actor.Context) { notifications++ })
	receive := actor.ReceiveFunc(func(ctx actor.Context) {
		switch m := ctx.Message().(type) {
		case *actor.Started:
			cordons.Follow(ctx)
		case follow.Woken:
			cordons.Read(ctx, m)
		}
	})
	node := func(spec corev1.NodeSpec) []byte {
		value, _ := api.Encode(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}, Spec: spec})
		return value
	}
	actortest.Run(t, func() actor.Actor { return receive }, func(k *actortest.Kit) {
		k.Start()
		for _, step := range []struct {
			what          string
			value         []byte
			notifications int
		}{
			{"is created", node(corev1.NodeSpec{}), 2},
			{"changes another field", node(corev1.NodeSpec{ProviderID: "p"}), 2},
			{"is cordoned", node(corev1.NodeSpec{Unschedulable: true}), 3},
			{"is deleted", nil, 4},
		} {
			next, err := hub.Snapshot().Apply(1, journal.Entry{
				Epoch: journal.Epoch{Incarnation: 1, Term: 1}, Base: hub.Seq(), Changes: []journal.Change{{Key: api.Key{Resource: "nodes", Name: "n"}, Value: step.value}},
			})
			if err != nil {
				t.Fatal(err)
			}
			hub.Publish(next)
			if synctest.Wait(); notifications != step.notifications {
				t.Errorf("%d notifications after the Node %s, want %d", notifications, step.what, step.notifications)
			}
		}
	})
}
