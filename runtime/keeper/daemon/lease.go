package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/runtime/keeper"
)

const (
	// leaseFile stands among the state files: "<boot id> <end of the lease>".
	leaseFile = "lease"
	// killEvery is how often containers are looked for while there is no lease: an
	// agent that was frozen may start what it was about to.
	killEvery = 50 * time.Millisecond
	// lookEvery bounds how late the end of a lease is seen on a machine that slept
	// meanwhile: timers stand still then, the lease does not.
	lookEvery = time.Second
)

// lease is until when containers that need it may run on this machine, and who
// they are.
type lease struct {
	file string
	boot string
	log  *slog.Logger
	wake chan struct{}

	saving sync.Mutex // held by extend, which must not block enforce while it writes

	mu    sync.Mutex
	until int64
	held  map[string]string // control groups, by container ID
	over  bool              // its end was logged
}

// openLease reads the lease that an earlier keeper was given, if the machine has
// not booted since.
func openLease(file string, log *slog.Logger) (*lease, error) {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return nil, err
	}
	l := &lease{file: file, boot: strings.TrimSpace(string(boot)), log: log, wake: make(chan struct{}, 1), held: map[string]string{}}
	b, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if was, until, ok := strings.Cut(strings.TrimSpace(string(b)), " "); ok && was == l.boot {
		if l.until, err = strconv.ParseInt(until, 10, 64); err != nil {
			return nil, fmt.Errorf("%s: %w: remove the file; at-most-once pods start when the node gets its next lease", file, err)
		}
	}
	return l, nil
}

// extend is on disk before it counts: the next keeper must not end earlier what
// this one let start.
func (l *lease) extend(until int64) error {
	l.saving.Lock()
	defer l.saving.Unlock()
	if until <= l.until {
		return nil
	}
	if err := atomicfile.Write(l.file, fmt.Appendf(nil, "%s %d\n", l.boot, until), 0o600); err != nil {
		return fmt.Errorf("save the node's lease: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.over {
		l.log.Info("the node has a lease again")
	}
	l.until, l.over = until, false
	l.look()
	return nil
}

// look has enforce look again.
func (l *lease) look() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// hold notes a container that needs the lease.
func (l *lease) hold(want keeper.Log) {
	if want.Lease == "" {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.held[want.ContainerID] = want.Lease
	l.look()
}

func (l *lease) drop(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.held, id)
}

// may tells why a container may not be started now.
func (l *lease) may(id string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, ok := l.held[id]; !ok {
		return fmt.Errorf("container %s is not registered as requiring the node's lease", id)
	}
	left, err := l.left()
	if err == nil && left <= 0 {
		err = errors.New("this node has no lease: its heartbeats have not reached the leader recently, so the pod may be running on another node; the container starts when heartbeats resume")
	}
	return err
}

// left is what is left of the lease. Call with the lock held.
func (l *lease) left() (time.Duration, error) {
	now, err := keeper.BootClock()
	return time.Duration(l.until - now), err
}

// enforce ends what needs the lease whenever there is none.
func (l *lease) enforce(ctx context.Context) {
	for {
		wait := l.step()
		select {
		case <-ctx.Done():
			return
		case <-l.wake:
		case <-time.After(wait):
		}
	}
}

// step looks once, and returns when to look again.
func (l *lease) step() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.held) == 0 {
		return time.Hour // hold wakes
	}
	left, err := l.left()
	if err != nil {
		l.log.Error("cannot read the lease clock; killing the containers that require the node's lease", "error", err)
		left = 0 // without a clock there is none
	}
	if left > 0 {
		return min(left, lookEvery)
	}
	if !l.over {
		l.over = true
		l.log.Warn("the node's lease expired; killing the containers that require it", "containers", len(l.held))
	}
	for id, group := range l.held {
		if err := kill(group); err != nil {
			l.log.Error("cannot kill a container", "container", id, "error", err)
		}
	}
	return killEvery
}

const cgroups = "/sys/fs/cgroup"

// kill kills what runs in a control group, in whichever hierarchy it stands. One
// that is not there has nothing to kill.
func kill(group string) error {
	roots := []string{cgroups} // version 2 alone
	if _, err := os.Stat(filepath.Join(cgroups, "cgroup.controllers")); err != nil {
		if roots, err = filepath.Glob(filepath.Join(cgroups, "*")); err != nil {
			return err
		}
	}
	var failed error
	for _, root := range roots {
		// What goes while it is looked at has no process.
		_ = filepath.WalkDir(filepath.Join(root, group), func(path string, e fs.DirEntry, err error) error {
			if err != nil || e.Name() != "cgroup.procs" {
				return nil
			}
			b, _ := os.ReadFile(path)
			for _, f := range strings.Fields(string(b)) {
				pid, err := strconv.Atoi(f)
				if err != nil || pid <= 1 {
					continue
				}
				if err := unix.Kill(pid, unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) {
					failed = errors.Join(failed, fmt.Errorf("kill process %d: %w", pid, err))
				}
			}
			return nil
		})
	}
	return failed
}
