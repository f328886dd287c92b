package daemon

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/internal/hang"
	"github.com/troupe-sh/troupe/internal/must"
)

func TestOnlyAnActorThatStaysInOneMessageRestartsTheAgent(t *testing.T) {
	for name, c := range map[string]struct {
		start, message time.Duration // how long each blocks the actor
		want           string
	}{
		"idle":               {},
		"always busy":        {message: time.Minute},
		"stuck":              {message: time.Hour, want: "node/slow did not finish handling time.Duration"},
		"stuck in its start": {start: time.Hour, want: "node/slow did not finish handling a lifecycle message"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
				defer cancel()
				slow := actor.ReceiveFunc(func(a actor.Context) {
					switch m := a.Message().(type) {
					case *actor.Started:
						lifecycle.Sleep(ctx, c.start)
					case time.Duration:
						lifecycle.Sleep(ctx, m)
					}
				})
				system := supervise.NewSystem(nil)
				defer system.Shutdown()
				leaf := supervise.Leaf("slow", "blocks", func() actor.Actor { return slow })
				root := supervise.Group("node", supervise.OneForOne, supervise.Budget{Restarts: 1, Within: time.Minute}, leaf)
				tree := must.Get(supervise.Start(system, root, supervise.Options{}))(t)
				defer tree.Stop()
				synctest.Wait()
				for range 20 {
					system.Root.Send(system.NewLocalPID("node/slow"), c.message)
				}

				hangs := func(ctx context.Context, p hang.Process) bool {
					return lifecycle.Sleep(ctx, p.Timeout) && p.Ping(ctx) != nil
				}
				var got string
				must.Succeed(t, actorLivenessService(system, hangs, func(cause string) { got = cause }).Run(ctx))
				if got != c.want {
					t.Errorf("got a restart for %q, want %q", got, c.want)
				}
			})
		})
	}
}
