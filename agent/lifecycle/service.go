// Package lifecycle runs the host tree, which supervises the agent's long-running loops and
// listeners, and defines the errors with which an agent exits.
package lifecycle

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/internal/hang"
)

const (
	minRetry = time.Second
	maxRetry = 10 * time.Second
	// stableAfter is how long a service must run for its retry delay to be reset.
	stableAfter = 30 * time.Second
	// stopTimeout keeps a service that hangs, as on a stalled disk, from blocking the agent's exit.
	stopTimeout = 2 * time.Second
)

// Service is a long-running task of the agent. It becomes the actor host/NAME.
type Service struct {
	Name    string
	Purpose string // shown by "troupe actors"
	// Run works until ctx ends or nothing is left to do. After an error the actor is Failed, and
	// Run is called again with a growing delay. A panic counts against the tree's restart limit.
	// Calls never overlap.
	Run func(ctx context.Context) error
}

// Loop adapts a function that handles its own errors to [Service.Run].
func Loop(run func(context.Context)) func(context.Context) error {
	return func(ctx context.Context) error {
		run(ctx)
		return nil
	}
}

// Liveness returns the service NAME-liveness, which kills the listed processes when they hang.
func Liveness(name string, monitor *hang.Monitor, list func() []hang.Process) Service {
	watch := func(ctx context.Context) { monitor.Watch(ctx, list) }
	return Service{Name: name + "-liveness", Purpose: "checks that the " + name + " process responds", Run: Loop(watch)}
}

// Sleep waits for d. It returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// Tree is the running host tree.
type Tree struct {
	*supervise.Running
	log *slog.Logger
}

// StartTree starts the host tree without services. onFailure is called if a service exceeds the restart limit.
func StartTree(system *actor.ActorSystem, log *slog.Logger, onFailure func(error)) (Tree, error) {
	root := supervise.Group("host", supervise.OneForOne, supervise.Budget{Restarts: 5, Within: time.Minute})
	running, err := supervise.Start(system, root, supervise.Options{Log: log, Fell: onFailure})
	return Tree{running, log}, err
}

// Start adds services to the tree. The result stops them in reverse order, and can be called again.
func (t Tree) Start(services ...Service) (stop func()) {
	var started []*runner
	for _, s := range services {
		r := &runner{Service: s, log: t.log.With("actor", "host/"+s.Name), running: make(chan struct{}, 1)}
		r.lifetime, r.cancel = context.WithCancel(context.Background())
		t.Add(supervise.Leaf(s.Name, s.Purpose, func() actor.Actor { return serviceActor{r, mailbox.Real().New()} }))
		started = append(started, r)
	}
	return sync.OnceFunc(func() {
		for _, r := range slices.Backward(started) {
			r.stop()
		}
	})
}

// runner is the state of a service that outlives the restarts of its actor.
type runner struct {
	Service
	log      *slog.Logger
	lifetime context.Context
	cancel   context.CancelFunc

	running         chan struct{} // a lock, held during Run and after stop; it guards the fields below
	failures        int           // consecutive failures of Run
	lastLoggedError string        // so that a repeated error is logged once
}

// failed reports an error of Run to the actor.
type failed struct {
	err   error
	retry time.Duration
}

// run calls Run once, and returns nil or [failed]. actorCtx ends when the actor stops or restarts.
func (r *runner) run(actorCtx context.Context) any {
	ctx, cancel := context.WithCancel(r.lifetime)
	defer cancel()
	unregister := context.AfterFunc(actorCtx, cancel)
	defer unregister()
	select {
	case r.running <- struct{}{}:
		defer func() { <-r.running }()
	case <-ctx.Done():
		return nil
	}
	start := time.Now()
	err := r.Run(ctx)
	if err == nil || ctx.Err() != nil {
		return nil
	}
	if time.Since(start) > stableAfter {
		r.failures, r.lastLoggedError = 0, ""
	}
	if err.Error() != r.lastLoggedError {
		r.lastLoggedError = err.Error()
		r.log.Warn("service failed; retrying", "error", err)
	}
	r.failures++
	if r.failures == 1 {
		return failed{err, 0} // the first retry is immediate
	}
	return failed{err, backoff.Delay(r.failures-1, minRetry, maxRetry)}
}

func (r *runner) stop() {
	r.cancel()
	select {
	case r.running <- struct{}{}:
	case <-time.After(stopTimeout):
		r.log.Warn("service did not stop in time")
	}
}

// serviceActor runs a service in the background, and reports its errors to the supervisor, which restarts
// the actor.
type serviceActor struct {
	runner *runner
	work   mailbox.Work // runs a function in a goroutine, and sends its result to the actor
}

// Receive implements [actor.Actor].
func (a serviceActor) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		step.Go(ctx, a.work, "run service", step.Stream, a.runner.run)
	case failed:
		supervise.RetryAfter(m.retry, m.err)
	case *actor.Stopping, *actor.Restarting:
		a.work.Cancel()
	}
}
