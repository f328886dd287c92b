package upgrade

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/troupe-sh/troupe/agent/installation"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/messages"
)

// WatchdogCommand is the first argument of a trouped process that runs [Watchdog].
const WatchdogCommand = "upgrade-watchdog"

const (
	pollInterval = 100 * time.Millisecond
	probeTimeout = 3 * time.Second
	// refreshTimeout ends within the minute that the CLI waits beyond a trial.
	refreshTimeout = 50 * time.Second
	// restartWait is how long the service manager gets to start the old agent.
	restartWait = 3 * time.Second
	// lockFD is the descriptor with which the watchdog and the guard inherit the trial's lock.
	lockFD = 3
)

// watchdogConfig is what the agent passes to its watchdog.
type watchdogConfig struct {
	criteria // what the new agent must meet to be kept
	agentCommand
	Socket            string
	Previous, Release installation.Release
	Version           string
	Agent             int // the old agent's process ID
}

// start begins the trial and runs its watchdog.
func (w watchdogConfig) start() error {
	lock, err := trialDirOf(w.Dirs).begin(w.Release, w.record(messages.Trial_RUNNING, ""))
	if err != nil {
		return err
	}
	defer lock.Close()
	return startHelper("troupe-watchdog", WatchdogCommand, w, lock)
}

// startHelper runs a command of this program in a session of its own, with the agent's directory and environment.
func startHelper(name, command string, config any, files ...*os.File) error {
	settings, err := json.Marshal(config)
	if err != nil {
		return err
	}
	c := exec.Command("/proc/self/exe", command, string(settings))
	c.Args[0] = name // the name that ps shows
	c.Stderr = os.Stderr
	c.ExtraFiles = files // the first becomes lockFD
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	return c.Start()
}

func (w watchdogConfig) record(state messages.Trial_State, message string) *messages.Trial {
	return &messages.Trial{State: state, Archive: w.Archive, Version: w.Version, Message: message}
}

// Watchdog supervises one trial: it waits for the new release's agent to stay healthy, and then makes that
// release current. Otherwise it kills the agent, so that the old release starts again. It needs nothing
// outside its host.
func Watchdog(ctx context.Context, settings string, log *slog.Logger) error {
	syscall.CloseOnExec(lockFD)
	var w watchdogConfig
	if err := json.Unmarshal([]byte(settings), &w); err != nil {
		return err
	}
	dir, output := trialDirOf(w.Dirs), openAgentLog(w.Dirs, w.Systemd)
	agent := openProcess(w.Agent)
	rollbackCause := w.awaitHealthy(ctx, &agent, output)
	if rollbackCause == nil {
		rollbackCause = w.keepRelease(log)
	}
	if rollbackCause == nil {
		log.Info("keeping the new release", "version", w.Version)
		cleanUpFailures := w.cleanUp(ctx)
		return dir.write(w.record(messages.Trial_SUCCEEDED, cleanUpFailures))
	}
	log.Error("rolling back the new release", "version", w.Version, "cause", rollbackCause)
	// Claiming the launch keeps the new agent from starting later.
	const noProcess = 0
	if dir.claimLaunch(noProcess) != nil { // it has started already, perhaps since the last poll
		agent = agent.withPID(dir.launchedPID())
	}
	agent.kill()
	writeErr := dir.write(w.record(messages.Trial_ROLLED_BACK, rollbackCause.Error()))
	return errors.Join(writeErr, w.restart(ctx, w.Previous.Root()))
}

// awaitHealthy returns nil once the new agent has proved itself. It sets agent to the new process.
func (w watchdogConfig) awaitHealthy(ctx context.Context, agent *process, output agentLog) error {
	dir := trialDirOf(w.Dirs)
	evaluator := trialEvaluator{criteria: w.criteria}
	began := time.Now()
	for lifecycle.Sleep(ctx, pollInterval) {
		var status *messages.Installation
		var err error
		if pid := dir.launchedPID(); pid != 0 {
			*agent = agent.withPID(pid)
			if agent.exited() {
				return errors.New("the new agent exited" + output.lastError(ctx, pid))
			}
			status, err = w.probe(ctx)
		}
		if keep, err := evaluator.observe(time.Since(began), status, err); keep || err != nil {
			return err
		}
	}
	return errors.New("the watchdog was stopped")
}

func (w watchdogConfig) probe(ctx context.Context) (*messages.Installation, error) {
	conn, err := grpc.NewClient("unix:"+w.Socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	return messages.NewUpgradesClient(conn).GetInstallation(ctx, &messages.GetInstallation{})
}

// keepRelease makes the new release the one that starts from now on.
func (w watchdogConfig) keepRelease(log *slog.Logger) error {
	current, err := w.Release.Root().Current()
	if err == nil && current != w.Previous {
		return fmt.Errorf("the release in %s was installed meanwhile", current)
	}
	if err == nil {
		err = w.Release.MakeCurrent()
	}
	if err == nil {
		return nil
	}
	if current, _ := w.Release.Root().Current(); current == w.Release { // killing the agent would only start the same release again
		log.Warn("the switch to the new release may not survive a power failure", "error", err)
		return nil
	}
	return fmt.Errorf("switch to the new release: %w", err)
}

// cleanUp finishes a successful upgrade, and returns what has failed. It updates the files outside the release,
// such as the systemd unit, and deletes all releases except the new and the previous one.
func (w watchdogConfig) cleanUp(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	if err := errors.Join(w.Release.Refresh(ctx), w.Release.Root().Prune(w.Release, w.Previous)); err != nil {
		return err.Error()
	}
	return ""
}

// agentCommand describes how the node's agent is started.
type agentCommand struct {
	Dirs    agentdirs.Dirs
	Args    []string
	Systemd bool
}

// restart starts the old agent unless its service manager does, or an administrator has stopped it.
// systemd gives up after some exit codes, and a keeper that the new agent started may not guard it yet.
func (a agentCommand) restart(ctx context.Context, root installation.Root) error {
	deadline := time.Now().Add(restartWait)
	for time.Now().Before(deadline) && lifecycle.Sleep(ctx, pollInterval) {
		if running, _ := a.Dirs.Taken(); running {
			return nil
		}
	}
	if ctx.Err() != nil { // the host is shutting down
		return nil
	}
	if a.Systemd {
		return restartFailedUnit(ctx)
	}
	if _, err := os.Stat(a.Dirs.PIDFile()); err != nil { // "troupe down" removes it
		return nil
	}
	output, err := os.OpenFile(a.Dirs.Log(), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer output.Close()
	current, err := root.Current()
	if err != nil {
		return err
	}
	c := exec.Command(current.Agent(), a.Args...)
	c.Stdout, c.Stderr = output, output
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	return c.Start()
}

// unit is the service that install.sh sets up.
const unit = "troupe.service"

func restartFailedUnit(ctx context.Context) error {
	if exec.CommandContext(ctx, "systemctl", "--quiet", "is-failed", unit).Run() != nil {
		return nil
	}
	if out, err := exec.CommandContext(ctx, "systemctl", "--no-block", "start", unit).CombinedOutput(); err != nil {
		return fmt.Errorf("systemctl start %s: %w: %s", unit, err, out)
	}
	return nil
}
