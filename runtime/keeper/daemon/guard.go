package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/runtime/keeper"
	"golang.org/x/sys/unix"
)

// The backoff for restarting an agent that keeps exiting.
const (
	backoffMin  = time.Second
	backoffMax  = time.Minute
	stableAfter = time.Minute // running this long resets the backoff

	// maxHoldDelay is the longest restart delay for which the agent's sockets are held, which keeps clients
	// waiting.
	maxHoldDelay = 5 * time.Second
)

// guard restarts the agent unless it was stopped deliberately.
type guard struct {
	log          *slog.Logger
	closeSockets func() // closes the sockets that are held for the agent

	mu          sync.Mutex
	cancelWatch context.CancelFunc // stops supervising the current agent
	started     time.Time          // time of the last restart
	wait        time.Duration      // delay before the next restart
	plannedExit bool               // the next exit is planned and causes no backoff
}

func newGuard(log *slog.Logger, drop func()) *guard {
	return &guard{log: log, closeSockets: drop, cancelWatch: func() {}}
}

// watch supervises a, in place of any earlier agent, until ctx is done.
func (g *guard) watch(ctx context.Context, a keeper.Agent) error {
	if err := a.Check(); err != nil {
		return err
	}
	// A pidfd is not affected by PID reuse.
	fd, err := unix.PidfdOpen(a.PID, unix.PIDFD_NONBLOCK)
	if err != nil {
		return fmt.Errorf("agent %d: %w", a.PID, err)
	}
	ctx, cancel := context.WithCancel(ctx)
	g.mu.Lock()
	g.cancelWatch()
	g.cancelWatch = cancel
	g.plannedExit = false
	g.closeSockets() // the new agent has already taken the sockets that it needs
	g.mu.Unlock()
	g.log.Info("supervising the agent", "pid", a.PID)
	go func() {
		defer cancel()
		process := os.NewFile(uintptr(fd), "agent")
		defer process.Close()
		if err := awaitExit(ctx, process); err != nil {
			if ctx.Err() == nil {
				g.log.Error("cannot supervise the agent any longer", "pid", a.PID, "error", err)
			}
			return
		}
		g.restart(ctx, a)
	}()
	return nil
}

// expectExit makes the next restart immediate and exempt from backoff.
func (g *guard) expectExit() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.plannedExit = true
}

// dropSockets closes the held sockets, unless a newer agent has registered, which cancels ctx.
func (g *guard) dropSockets(ctx context.Context) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if ctx.Err() == nil {
		g.closeSockets()
	}
}

// awaitExit waits until the process exits. It returns an error if ctx is done first.
func awaitExit(ctx context.Context, process *os.File) error {
	stopInterrupt := context.AfterFunc(ctx, func() { _ = process.SetReadDeadline(time.Unix(1, 0)) }) // a past deadline interrupts Read
	defer stopInterrupt()
	raw, err := process.SyscallConn()
	if err != nil {
		return err
	}
	// A pidfd becomes readable when its process exits.
	return raw.Read(func(fd uintptr) bool {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		return n > 0 && err == nil
	})
}

// restart restarts the agent until one registers itself, which cancels ctx, or shuts down cleanly.
func (g *guard) restart(ctx context.Context, a keeper.Agent) {
	for ctx.Err() == nil {
		wait := g.nextDelay(time.Now())
		if wait > maxHoldDelay {
			g.dropSockets(ctx)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
		if _, err := os.Stat(a.PIDFile); err != nil { // a deliberate stop removes the PID file
			g.log.Info("the agent shut down cleanly", "pid", a.PID)
			g.dropSockets(ctx)
			return
		}
		agent, err := start(a)
		if err != nil {
			g.log.Error("cannot start the agent", "program", a.Args[0], "error", err)
			g.dropSockets(ctx)
			continue
		}
		g.log.Warn("restarted the agent after an unexpected exit", "pid", agent.Process.Pid, "after", wait)
		ended := make(chan error, 1)
		go func() { ended <- agent.Wait() }()
		select {
		case <-ctx.Done():
		case err := <-ended:
			g.log.Error("the agent exited during startup", "error", err)
			g.dropSockets(ctx) // refuse clients rather than let them wait indefinitely
		}
	}
}

// nextDelay returns the delay before the next restart and advances the backoff, unless the exit was planned.
func (g *guard) nextDelay(now time.Time) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.plannedExit {
		g.plannedExit = false
		return 0
	}
	wait := g.wait
	if now.Sub(g.started) > stableAfter {
		wait = 0
	}
	g.started = now.Add(wait)
	g.wait = backoff.Next(wait, backoffMin, backoffMax)
	return wait
}

// start starts the agent as it was started before, in a session of its own.
func start(a keeper.Agent) (*exec.Cmd, error) {
	out, err := os.OpenFile(a.Output, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return nil, err
	}
	defer out.Close()
	cmd := exec.Command(a.Args[0], a.Args[1:]...)
	cmd.Dir, cmd.Env = a.Dir, a.Env
	cmd.Stdout, cmd.Stderr = out, out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	return cmd, cmd.Start()
}
