package upgrade

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/agent/installation"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/messages"
)

// GuardCommand is the first argument of a trouped process that runs [Guard].
const GuardCommand = "upgrade-guard"

// agentFD is the descriptor with which the guard inherits a pidfd of the agent on trial.
const agentFD = lockFD + 1

// guardConfig is what the agent on trial passes to its guard.
type guardConfig struct {
	agentCommand
	Root installation.Root
}

// ensureGuard starts a guard for this process, unless the trial has one.
func ensureGuard(dirs agentdirs.Dirs) error {
	dir := trialDirOf(dirs)
	if _, err := os.Stat(dir.file(guardedFile)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	release, ok := installation.Running()
	if !ok {
		return errors.New("this program is not part of an installed release")
	}
	lock, err := os.OpenFile(dir.file(lockFile), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer lock.Close()
	pidfd, err := unix.PidfdOpen(os.Getpid(), 0)
	if err != nil {
		return os.NewSyscallError("pidfd_open", err)
	}
	self := os.NewFile(uintptr(pidfd), "pidfd")
	defer self.Close()
	// The sockets from systemd are still inheritable. Nil entries close them in the guard.
	sockets, _ := strconv.ParseUint(os.Getenv("LISTEN_FDS"), 10, 16) // unset outside systemd
	files := append([]*os.File{lock, self}, make([]*os.File, sockets)...)
	agent := agentCommand{Dirs: dirs, Args: os.Args[1:], Systemd: os.Getenv("NOTIFY_SOCKET") != ""}
	if err := startHelper("troupe-upgrade-guard", GuardCommand, guardConfig{agent, release.Root()}, files...); err != nil {
		return fmt.Errorf("start the guard: %w", err)
	}
	return os.WriteFile(dir.file(guardedFile), nil, 0o600)
}

// Guard waits for the watchdog to exit, and completes the rollback unless the release was kept.
// An agent that hangs could not do that itself.
func Guard(ctx context.Context, settings string, log *slog.Logger) error {
	syscall.CloseOnExec(lockFD)
	syscall.CloseOnExec(agentFD)
	var g guardConfig
	if err := json.Unmarshal([]byte(settings), &g); err != nil {
		return err
	}
	// While the guard holds the lock, the trial counts as running, so no other one can begin.
	if err := awaitLock(lockFD); err != nil {
		return fmt.Errorf("wait for the watchdog: %w", err)
	}
	dir := trialDirOf(g.Dirs)
	current, err := g.Root.Current()
	if err != nil {
		return err
	}
	trial := dir.readRecord()
	if trial.GetState() == messages.Trial_RUNNING {
		inferResult(trial, current.Archive())
		log.Warn("the watchdog has exited without a result", "version", trial.GetVersion(), "result", trial.GetState())
	}
	if trial.GetState() != messages.Trial_ROLLED_BACK {
		return nil
	}
	process{fd: agentFD}.kill()
	unlockErr := unix.Close(lockFD)
	return errors.Join(unlockErr, g.restart(ctx, g.Root))
}

// awaitLock blocks until it has acquired the trial's lock.
func awaitLock(fd uintptr) error {
	for {
		if err := unix.FcntlFlock(fd, unix.F_OFD_SETLKW, &unix.Flock_t{Type: unix.F_WRLCK}); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}
