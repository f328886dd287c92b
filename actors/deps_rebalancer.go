package actors

import (
	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/control/rebalance"
	"github.com/troupe-sh/troupe/actors/control/scheduler"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
)

// rebalancer returns the producer of the actor that moves pods.
func (d ControlDeps) rebalancer() actor.Producer {
	hub := d.Journal.Hub()
	c := rebalance.Config{Hub: hub, Plan: scheduler.Planner(hub), Evict: d.Evict}
	if !d.NoEscalation {
		c.OtherNode = scheduler.OtherNode(hub)
		c.Obstacles = scheduler.OtherNodeObstacles(hub)
	}
	return reconcile.New(d.Reconciler(), c.NewDecider, c.Resources()...)
}
