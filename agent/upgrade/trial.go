// Package upgrade lets a node try another release, and keep it only if it works.
//
// The running agent stages the release, starts a watchdog of its own version and exits. The service
// manager starts the old program again, because the installation's link has not changed. That process
// finds the watchdog and replaces itself with the new agent, once ([Launch]). The watchdog moves the
// link when the new agent has stayed healthy, and otherwise kills it. If the watchdog dies, a second
// process kills the agent ([Guard]). After any failure, including a reboot,
// the next agent is therefore the old one.
package upgrade

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/troupe-sh/troupe/agent/installation"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/messages"
)

// trialDir holds the files of the latest trial: one attempt to run another release. A newer agent reads
// the files that an older one wrote.
type trialDir string

func trialDirOf(d agentdirs.Dirs) trialDir { return trialDir(d.Upgrade()) }

const (
	lockFile    = "lock"       // locked by the watchdog, and then briefly by the guard
	recordFile  = "trial.json" // a messages.Trial
	programLink = "program"    // the agent to try
	launchLink  = "launched"   // points at the process ID of that agent
	guardedFile = "guarded"    // exists once that agent has a guard
)

func (d trialDir) file(name string) string { return filepath.Join(string(d), name) }

// begin creates the directory, and returns the locked file for the watchdog.
func (d trialDir) begin(r installation.Release, t *messages.Trial) (lock *os.File, err error) {
	if err := os.Mkdir(string(d), 0o700); err != nil {
		return nil, err
	}
	if lock, err = os.Create(d.file(lockFile)); err != nil {
		return nil, err
	}
	// Unlike flock, an OFD lock can be tested without acquiring it.
	lockErr := unix.FcntlFlock(lock.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
	linkErr := os.Symlink(r.Agent(), d.file(programLink))
	writeErr := d.write(t)
	if err := errors.Join(lockErr, linkErr, writeErr); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return lock, nil
}

// watchdogRunning reports whether a watchdog is running.
func (d trialDir) watchdogRunning() bool {
	f, err := os.Open(d.file(lockFile))
	if err != nil {
		return false
	}
	defer f.Close()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	err = unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock) // sets Type to F_UNLCK if no other lock conflicts
	return err == nil && lock.Type != unix.F_UNLCK
}

func (d trialDir) write(t *messages.Trial) error {
	text, err := protojson.Marshal(t)
	if err != nil {
		return err
	}
	return atomicfile.Write(d.file(recordFile), text, 0o600)
}

// read returns the latest trial, or nil. installed is the archive of the current release.
func (d trialDir) read(installed func() string) *messages.Trial {
	watched := d.watchdogRunning() // first, because the watchdog writes its result before it exits
	t := d.readRecord()
	switch {
	case t == nil:
	case watched:
		t.State = messages.Trial_RUNNING
	case t.State == messages.Trial_RUNNING:
		inferResult(t, installed())
	}
	return t
}

// readRecord returns what was last written, or nil.
func (d trialDir) readRecord() *messages.Trial {
	t := &messages.Trial{}
	text, err := os.ReadFile(d.file(recordFile))
	if err != nil || (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(text, t) != nil {
		return nil
	}
	return t
}

// inferResult sets the result of a trial whose watchdog has exited without recording one.
func inferResult(t *messages.Trial, installed string) {
	if t.Archive == installed {
		t.State = messages.Trial_SUCCEEDED
		return
	}
	t.State, t.Message = messages.Trial_ROLLED_BACK, "the watchdog was stopped before it had a result"
}

// claimLaunch records the process that tries the release. Only the first call succeeds.
func (d trialDir) claimLaunch(pid int) error {
	return os.Symlink(strconv.Itoa(pid), d.file(launchLink))
}

// launchedPID returns the process ID of claimLaunch, or 0.
func (d trialDir) launchedPID() int {
	target, _ := os.Readlink(d.file(launchLink))
	pid, _ := strconv.Atoi(target)
	return pid
}

// Launch replaces this process with the agent of the release on trial, unless there is none or it
// has had its attempt. It must run before the process changes its environment or inherited files.
func Launch(dirs agentdirs.Dirs) error {
	d := trialDirOf(dirs)
	// The program that has launched this one may be too old to start a guard.
	if d.launchedPID() == os.Getpid() && runsUnconfirmedRelease() {
		return ensureGuard(dirs)
	}
	if !d.watchdogRunning() {
		return nil
	}
	program, err := os.Readlink(d.file(programLink))
	if err == nil {
		err = d.claimLaunch(os.Getpid())
	}
	if errors.Is(err, fs.ErrExist) {
		return nil // the release has had its attempt
	}
	if err == nil {
		err = ensureGuard(dirs)
	}
	if err == nil {
		// Exec returns only if it fails.
		err = syscall.Exec(program, append([]string{program}, os.Args[1:]...), os.Environ())
	}
	return fmt.Errorf("start the release on probation: %w", err)
}

// runsUnconfirmedRelease reports whether this program belongs to a release other than the current one.
func runsUnconfirmedRelease() bool {
	release, ok := installation.Running()
	if !ok {
		return false
	}
	current, err := release.Root().Current()
	return err == nil && current != release
}
