package agent

import (
	"context"
	"time"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/kit/shutdown"
)

const (
	shutdownPoll = 100 * time.Millisecond
	// ShutdownOverrun is how much longer than its grace period [Agent.ShutDown] can take, to kill
	// containers and write the last status.
	ShutdownOverrun = 10 * time.Second
)

// ShutDown marks the node as not ready and stops its pods in order of priority. Of grace, critical
// is reserved for critical pods. The agent starts no pods afterwards, so it must exit.
func (a *Agent) ShutDown(ctx context.Context, grace, critical time.Duration) error {
	deadline := time.Now().Add(grace)
	ctx, cancel := context.WithDeadline(ctx, deadline.Add(ShutdownOverrun))
	defer cancel()
	for {
		r := shutdown.Request{Left: time.Until(deadline), Critical: critical}
		// The machine actor reports the node as not ready, and the pods actor stops the pods. The requests
		// are repeated and errors ignored, because an actor that is restarting misses its request.
		a.System.Root.Send(a.System.NewLocalPID(actors.MachinePath), r)
		reply, _ := a.System.Root.RequestFuture(a.System.NewLocalPID(actors.PodsPath), r, time.Second).Result()
		if progress, _ := reply.(shutdown.Progress); progress.Done {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(shutdownPoll):
		}
	}
}
