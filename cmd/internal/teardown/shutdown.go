package teardown

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/runtime/disk"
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
	return true, awaitExit(ctx, pid, shutdownWait)
}

// needsAgentToStopPods reports whether the node has volumes that only a running agent can leave in order. It has the
// drivers unmount external volumes, and sends the last writes to standby copies.
func (a *Agent) needsAgentToStopPods() bool {
	return a.CameUp && (a.hasExternalVolumes() || a.mayHaveStandbyCopies())
}

func (a *Agent) mayHaveStandbyCopies() bool {
	records, _ := disk.Records(disk.Dir(a.Dirs.Data)) // a disk with an unreadable record cannot be copied
	return slices.ContainsFunc(records, disk.Record.MayHaveStandby)
}

// StopPodsInOrder has the running agent stop all pods in order of priority and exit, if their volumes need that. It
// reports whether it has stopped an agent.
func (a *Agent) StopPodsInOrder(ctx context.Context, grace time.Duration) (ran bool, err error) {
	if !a.needsAgentToStopPods() {
		return false, nil
	}
	a.runningBefore = a.countRunning(ctx)
	pid, err := a.Dirs.TakePID() // without the PID file, the keeper does not restart the agent
	if err != nil || pid == 0 {
		return false, err
	}
	// The agent would continue after an interruption, but forgetExitsExcept would not run.
	held := make(chan os.Signal, 1)
	signal.Notify(held, syscall.SIGINT, syscall.SIGHUP, syscall.SIGTERM)
	defer signal.Stop(held)
	if a.Warnings != nil {
		next := "unmount their external volumes"
		if !a.hasExternalVolumes() {
			next = "update their volumes' standby copies"
		}
		fmt.Fprintf(a.Warnings, "waiting for the agent to stop the pods in order of priority and %s; Ctrl-C takes effect after that\n", next)
	}
	earlierExits := a.exitRecords()
	_ = a.Dirs.RequestPodStop(grace) // otherwise the agent only exits, and stopVolumeUsers protects the data
	defer a.Dirs.TakePodStop()
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil && err != syscall.ESRCH {
		return false, err
	}
	if err := awaitExit(ctx, pid, stopWait); err != nil {
		return true, err
	}
	if _, ignored := a.Dirs.TakePodStop(); !ignored { // an agent that hangs leaves the request
		if err := awaitExit(ctx, pid, shutdownWait+grace); err != nil {
			return true, err
		}
	}
	if err := signalAndWait(ctx, []int{pid}, agentdirs.IsAgent, syscall.SIGKILL); err != nil {
		return true, err
	}
	err = a.forgetExitsExcept(earlierExits)
	if err == nil && len(held) > 0 { // a purge must not follow
		err = errors.New(`interrupted after the agent had stopped, and pods may still run: repeat the command, or run "troupe up"`)
	}
	return true, err
}

// AwaitOtherStop waits for another command that is in [Agent.StopPodsInOrder]. That has taken the PID file, so this
// command would otherwise see no agent, and stop the drivers while they are needed.
func (a *Agent) AwaitOtherStop() (unlock func()) {
	if !a.needsAgentToStopPods() {
		return func() {}
	}
	pods, err := os.Open(filepath.Join(a.Dirs.Data, "pods"))
	if err != nil {
		return func() {}
	}
	if syscall.Flock(int(pods.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == syscall.EWOULDBLOCK {
		if a.Warnings != nil {
			fmt.Fprintln(a.Warnings, `waiting for another "troupe down" to stop the pods`)
		}
		_ = syscall.Flock(int(pods.Fd()), syscall.LOCK_EX) // an error must not keep the node running
	}
	return func() { pods.Close() }
}

// exitRecords returns the files in which runtime/ctrd has stored the exit codes of containers.
func (a *Agent) exitRecords() []string {
	files, _ := filepath.Glob(filepath.Join(a.Dirs.Data, "pods", "*", "containers", "*", "exit.json")) // the pattern is valid
	return files
}

// forgetExitsExcept makes the next agent treat the containers as interrupted, like those that stop without an agent.
// Otherwise, a Job that exits with code 0 on SIGTERM would count as complete.
func (a *Agent) forgetExitsExcept(keep []string) (err error) {
	for _, file := range a.exitRecords() {
		if !slices.Contains(keep, file) {
			err = errors.Join(err, os.Remove(file))
		}
	}
	return err
}

// awaitExit waits until the agent has exited or timeout has passed. It fails only if ctx ends.
func awaitExit(ctx context.Context, pid int, timeout time.Duration) error {
	for deadline := time.Now().Add(timeout); agentdirs.IsAgent(pid) && time.Now().Before(deadline); {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pollInterval):
		}
	}
	return nil
}
