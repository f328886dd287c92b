package follow_test

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
)

func TestTheWatchOfTheOwnNodeSurvivesARestore(t *testing.T) {
	hub := journal.NewHub(journal.NewState(api.Decode))
	var seen []string
	own := follow.Node{Feed: feed.FromHub(hub, "n")}
	own.Changed = func(ctx actor.Context) {
		if node := own.Get(ctx); node != nil {
			seen = append(seen, node.Spec.ProviderID)
		} else {
			seen = append(seen, "missing")
		}
	}
	receive := actor.ReceiveFunc(func(ctx actor.Context) {
		switch m := ctx.Message().(type) {
		case *actor.Started:
			own.Changed(ctx)
		case follow.Woken:
			own.Read(ctx, m)
		}
	})
	write := func(providerID string) {
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}, Spec: corev1.NodeSpec{ProviderID: providerID}}
		value, _ := api.Encode(node)
		next, err := hub.Snapshot().Amended([]journal.Change{{Key: api.KeyOf(node), Value: value}})
		if err != nil {
			panic(err)
		}
		hub.Publish(next)
		synctest.Wait()
	}
	actortest.Run(t, func() actor.Actor { return receive }, func(k *actortest.Kit) {
		k.Start()
		write("before")
		hub.Publish(hub.Snapshot().Raised()) // invalidates every watch, as a restore does
		synctest.Wait()
		write("after")
	})
	if want := []string{"missing", "before", "before", "after"}; !slices.Equal(seen, want) {
		t.Errorf("the actor saw %q, want %q", seen, want)
	}
}
