package local

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/troupe-sh/troupe/agent"
)

// exitTime is allowed for the agent's own exit, after the pods have stopped.
const exitTime = 30 * time.Second

// stopPodsIfHostShutsDown runs after SIGTERM, while all parts of the agent still work.
func (p *process) stopPodsIfHostShutsDown(ctx context.Context) {
	dirs, c := p.settings.Dirs(), p.settings.Shutdown
	requested := os.Remove(dirs.ShutdownMarker()) == nil
	if !requested && !p.systemdIsStopping(ctx) {
		return
	}
	os.Remove(dirs.PIDFile()) // or the keeper would start the next agent, and that the pods
	grace := c.GracePeriod.Duration
	if grace == 0 {
		return
	}
	p.log.Info("the host is shutting down: terminating the pods", "grace_period", grace)
	p.extendStopTimeout("Terminating pods", grace+agent.ShutdownOverrun)
	began := time.Now()
	if err := p.agent.ShutDown(ctx, grace, min(c.CriticalPods.Duration, grace/2)); err != nil {
		p.log.Warn("some pods may still be running", "error", err)
		return
	}
	p.log.Info("terminated the pods", "duration", time.Since(began).Round(time.Millisecond))
}

// extendStopTimeout asks systemd not to kill the agent during a step that takes up to d.
func (p *process) extendStopTimeout(status string, d time.Duration) {
	if err := p.service.tell(nil, "STATUS="+status, fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", (d+exitTime).Microseconds())); err != nil {
		p.log.Warn("cannot extend systemd's stop timeout", "error", err)
	}
}

// withHostShutdown returns a context that ends with signaled. Once arm has been called, a host
// shutdown delays that until the pods have stopped.
func (p *process) withHostShutdown(signaled context.Context) (ctx context.Context, arm func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(signaled))
	armed := make(chan struct{})
	context.AfterFunc(signaled, func() {
		defer cancel()
		select {
		case <-armed:
			p.stopPodsIfHostShutsDown(ctx)
		default:
		}
	})
	return ctx, func() {
		os.Remove(p.settings.Dirs().ShutdownMarker()) // of a command that was interrupted
		close(armed)
	}
}
