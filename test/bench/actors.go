package main

import (
	"fmt"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/internal/must"
)

const flood = 1_000_000 // messages

// handled is how many messages the actors of a tree have handled.
func handled(tree *supervise.Running) (n float64) {
	for _, k := range tree.Kinds() {
		for _, some := range k.Handled.Counts {
			n += float64(some)
		}
	}
	return n
}

// supervisionOverhead measures the cost per message of supervision, metrics and tracing, and reports it as a share
// of the registry's throughput. writes is per second, and messages is per write.
func supervisionOverhead(b *bench, writes, messages float64) {
	system := supervise.NewSystem(nil)
	defer system.Shutdown()
	done := make(chan struct{})
	counter := func() actor.Actor {
		n := 0
		return actor.ReceiveFunc(func(ctx actor.Context) {
			if _, ok := ctx.Message().(string); ok {
				if n++; n == flood {
					done <- struct{}{}
				}
			}
		})
	}
	budget := supervise.Budget{Restarts: 1, Within: time.Minute}
	watched, err := supervise.Start(system, supervise.Group("node", supervise.OneForOne, budget, supervise.Leaf("x", "", counter)), supervise.Options{})
	must.Succeed(b, err)
	<-watched.Ready()
	took := func(to *actor.PID) time.Duration {
		from := time.Now()
		for range flood {
			system.Root.Send(to, "m")
		}
		<-done
		return time.Since(from) / flood
	}
	ours, raw := took(system.NewLocalPID("node/x")), took(system.Root.Spawn(actor.PropsFromProducer(counter)))
	watched.Stop()
	share := messages * (ours - raw).Seconds() * writes * 100
	b.add(figure{
		what: "watching over the registry's actor, of its throughput", ours: fmt.Sprintf("%.1f %%", share),
		baseline: fmt.Sprintf("%.1f messages a write, %s each, raw %s", messages, ours, raw), limit: "≤ 2 %", missed: share > 2,
	})
}
