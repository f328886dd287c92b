package builtin

import (
	"os"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/agent"
)

func defectiveFeature() agent.Feature {
	return agent.Feature{Node: func(*actors.NodeDeps) []supervise.Node {
		return []supervise.Node{supervise.Leaf("defective", "gets stuck on request", func() actor.Actor { return defectiveActor{} })}
	}}
}

// defectiveActor blocks for ever once the file $STUCK_ACTOR_TRIGGER exists. It removes the file, so the next agent works.
type defectiveActor struct{}

type triggerCheckDue struct{}

func (defectiveActor) Receive(ctx actor.Context) {
	switch ctx.Message().(type) {
	case *actor.Started, triggerCheckDue:
		if os.Remove(os.Getenv("STUCK_ACTOR_TRIGGER")) == nil {
			select {}
		}
		root, self := ctx.ActorSystem().Root, ctx.Self()
		time.AfterFunc(time.Second, func() { root.Send(self, triggerCheckDue{}) })
	}
}
