package teardown

import (
	"context"
	"os"
	"syscall"
	"time"

	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// shutdownWait exceeds the longest shutdown.gracePeriod that an agent accepts.
const shutdownWait = 21 * time.Minute

// ShutDown has a running agent terminate its pods as for a host shutdown, and waits until that
// agent has exited. It reports whether an agent was running.
func (a *Agent) ShutDown(ctx context.Context) (ran bool, err error) {
	pid, err := a.Dirs.PID()
	if err != nil || pid == 0 {
		return false, err
	}
	// The marker file tells the agent that this SIGTERM is a host shutdown.
	if err := os.WriteFile(a.Dirs.ShutdownMarker(), nil, 0o600); err != nil {
		return false, err
	}
	defer os.Remove(a.Dirs.ShutdownMarker())
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil && err != syscall.ESRCH {
		return false, err
	}
	for deadline := time.Now().Add(shutdownWait); agentdirs.IsAgent(pid) && time.Now().Before(deadline); {
		select {
		case <-ctx.Done():
			return true, ctx.Err()
		case <-time.After(pollInterval):
		}
	}
	return true, nil
}
