package agent

import (
	"context"
	"time"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	shutdownPoll = 100 * time.Millisecond
	// firstStepWait is how long [Agent.StopPods] waits for node/pods to begin.
	firstStepWait = 20 * time.Second
	// ShutdownOverrun is how much longer than its grace period [Agent.ShutDown] can take, to kill
	// containers and write the last status.
	ShutdownOverrun = 10 * time.Second
)

// ShutDown marks the node as not ready and stops its pods in order of priority. Of grace, critical
// is reserved for critical pods. The agent starts no pods afterwards, so it must exit.
func (a *Agent) ShutDown(ctx context.Context, grace, critical time.Duration) error {
	return a.stopPods(ctx, shutdown.Request{Left: grace, Critical: critical})
}

// StopPods stops the pods in order of priority for "troupe down", and gives grace to the containers of each priority.
// Unlike [Agent.ShutDown], it causes no eviction and reports no exit. The agent must exit afterwards.
func (a *Agent) StopPods(ctx context.Context, grace time.Duration) error {
	return a.stopPods(ctx, shutdown.Request{Left: firstStepWait, Grace: max(grace, pod.MinGrace)})
}

func (a *Agent) stopPods(ctx context.Context, r shutdown.Request) error {
	deadline := time.Now().Add(r.Left)
	machine := a.System.NewLocalPID(actors.MachinePath)
	for time.Since(deadline) < ShutdownOverrun {
		r.Left = time.Until(deadline)
		// The machine actor reports the stop in the Node, and the pods actor stops the pods. The requests
		// are repeated and errors ignored, because an actor that is restarting misses its request.
		a.System.Root.Send(machine, r)
		reply, _ := a.System.Root.RequestFuture(a.System.NewLocalPID(actors.PodsPath), r, time.Second).Result()
		progress, _ := reply.(shutdown.Progress)
		if progress.Done {
			r.Finished = true
			a.System.Root.Send(machine, r)
			return nil
		}
		if r.Grace > 0 && progress.StepLeft > 0 {
			deadline = time.Now().Add(progress.StepLeft)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(shutdownPoll):
		}
	}
	return context.DeadlineExceeded
}
