package daemon

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strconv"
	"time"

	"github.com/moby/sys/userns"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/agent/lifecycle"
)

func priorityService(log *slog.Logger) lifecycle.Service {
	return lifecycle.Service{Name: "priority", Purpose: "raises the CPU priority of the agent's threads", Run: lifecycle.Loop(func(ctx context.Context) { keepPriority(ctx, log) })}
}

// agentNice gives a thread of the agent about nine times the CPU share of an ordinary process.
const agentNice = -10

// keepPriority raises the CPU priority of the agent's threads until ctx ends, so that busy
// processes on the host do not delay Raft and heartbeats.
//
// Child processes, and so containers, image pulls and backups, must not inherit the priority.
// The kernel flag that prevents this also applies to new threads, which are raised within a second.
func keepPriority(ctx context.Context, log *slog.Logger) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		switch err := raiseThreads(); {
		case errors.Is(err, os.ErrPermission) && userns.RunningInUserNS():
			log.Info("the agent keeps the default CPU priority, because it runs in a user namespace")
			return
		case errors.Is(err, os.ErrPermission):
			log.Warn("cannot raise the agent's CPU priority, so a busy host can cause leader elections; run the agent with CAP_SYS_NICE", "error", err)
			return
		case err != nil:
			log.Debug("cannot raise the agent's CPU priority", "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// raiseThreads sets agentNice on each thread that has the default priority. Any other priority
// was chosen by an administrator, or is agentNice already.
func raiseThreads() error {
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return err
	}
	for _, thread := range threads {
		id, err := strconv.Atoi(thread.Name())
		if err != nil {
			return err
		}
		attr, err := unix.SchedGetAttr(id, 0)
		if err == nil && attr.Policy == unix.SCHED_NORMAL && attr.Nice == 0 {
			err = unix.SchedSetAttr(id, &unix.SchedAttr{Policy: unix.SCHED_NORMAL, Nice: agentNice, Flags: unix.SCHED_FLAG_RESET_ON_FORK}, 0)
		}
		if err != nil && !errors.Is(err, unix.ESRCH) { // the thread has exited
			return err
		}
	}
	return nil
}
