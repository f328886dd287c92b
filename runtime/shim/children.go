package shim

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/internal/runcstate"
)

// exit is the exit status of a process.
type exit struct {
	code uint32
	at   time.Time
}

func signalExitCode(s unix.Signal) uint32 { return 128 + uint32(s) }

// codeUnknown is containerd's code for an exit that was not observed.
const codeUnknown = 255

// children reaps the shim's child processes: runc, and the container processes that are reparented when runc
// exits. No other code may wait for a child.
type children struct {
	mu         sync.Mutex        // held while reaping, so an awaited PID cannot be reused under this lock
	awaited    map[int]chan exit // by PID; receives the exit status
	adopting   int               // number of adopt calls in progress
	earlyExits map[int]exit      // exits of unknown children during those calls
}

// startReaper makes this process a child subreaper and starts reaping.
func startReaper() (*children, error) {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return nil, fmt.Errorf("become a child subreaper: %w", err)
	}
	c := &children{awaited: map[int]chan exit{}, earlyExits: map[int]exit{}}
	ended := make(chan os.Signal, 1)
	signal.Notify(ended, unix.SIGCHLD)
	go func() {
		for range ended {
			c.reapExited()
		}
	}()
	return c, nil
}

func (c *children) reapExited() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		var status unix.WaitStatus
		pid, _ := unix.Wait4(-1, &status, unix.WNOHANG, nil) // it fails where there is no child
		if pid <= 0 {
			return
		}
		e := exit{runcstate.ExitCode(status), time.Now()}
		if to, ok := c.awaited[pid]; ok {
			to <- e
			delete(c.awaited, pid)
		} else if c.adopting > 0 {
			c.earlyExits[pid] = e
		}
	}
}

// child is a process whose exit is awaited.
type child struct {
	pid   int
	ended chan exit
}

// start starts a program.
func (c *children) start(path string, args []string, attr *syscall.ProcAttr) (_ *child, err error) {
	program := &child{ended: make(chan exit, 1)}
	c.mu.Lock()
	if program.pid, err = syscall.ForkExec(path, append([]string{path}, args...), attr); err == nil {
		c.awaited[program.pid] = program.ended
	}
	c.mu.Unlock()
	if err != nil {
		return nil, fmt.Errorf("run %s: %w", path, err)
	}
	return program, nil
}

// killWithChildren kills parent and its children, except for the PIDs in spared.
func (c *children) killWithChildren(parent *child, spared ...int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.awaited[parent.pid] != parent.ended {
		return // already reaped, so the PID may have been reused
	}
	_ = unix.Kill(parent.pid, unix.SIGSTOP) // so that it neither forks nor orphans children during the scan
	for _, pid := range childrenOf(parent.pid) {
		if !slices.Contains(spared, pid) {
			_ = unix.Kill(pid, unix.SIGKILL)
		}
	}
	_ = unix.Kill(parent.pid, unix.SIGKILL)
}

func childrenOf(parent int) (pids []int) {
	parentLine := fmt.Appendf(nil, "\nPPid:\t%d\n", parent)
	all, _ := filepath.Glob("/proc/[0-9]*/status")
	for _, file := range all {
		status, _ := os.ReadFile(file) // the process may have exited
		if bytes.Contains(status, parentLine) {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file))) // /proc/PID/status
			pids = append(pids, pid)
		}
	}
	return pids
}

// adopt calls spawn and tracks the process whose PID it returns, even if that has already exited.
func (c *children) adopt(spawn func() (pid int, err error)) (*child, error) {
	c.mu.Lock()
	c.adopting++
	c.mu.Unlock()
	pid, err := spawn()
	c.mu.Lock()
	defer c.mu.Unlock()
	e, seen := c.earlyExits[pid]
	c.adopting--
	if c.adopting == 0 {
		clear(c.earlyExits)
	}
	if err != nil {
		return nil, err
	}
	adopted := &child{pid, make(chan exit, 1)}
	// WNOWAIT only checks whether the process is still a child. ECHILD means that it is not, usually because it was reaped.
	switch err := unix.Waitid(unix.P_PID, pid, new(unix.Siginfo), unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil); {
	case !errors.Is(err, unix.ECHILD):
		c.awaited[pid] = adopted.ended
	case seen:
		adopted.ended <- e
	default:
		adopted.ended <- exit{codeUnknown, time.Now()}
	}
	return adopted, nil
}

// killGroup kills the process group that a child leads, unless the child has ended.
func (c *children) killGroup(leader *child) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.awaited[leader.pid] != leader.ended {
		return unix.ESRCH
	}
	_ = unix.Kill(-leader.pid, unix.SIGKILL) // fails if the child leads no group
	return unix.Kill(leader.pid, unix.SIGKILL)
}

// killAndReapAll kills all children and the process groups that they lead, and waits until none is left.
func (c *children) killAndReapAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		for _, pid := range childrenOf(os.Getpid()) {
			_ = unix.Kill(-pid, unix.SIGKILL) // fails if the child leads no group
			_ = unix.Kill(pid, unix.SIGKILL)
		}
		if _, err := unix.Wait4(-1, nil, 0, nil); errors.Is(err, unix.ECHILD) {
			return
		}
	}
}

// signal fails with ESRCH when the child has ended.
func (c *children) signal(to *child, s unix.Signal) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.awaited[to.pid] != to.ended {
		return unix.ESRCH
	}
	return unix.Kill(to.pid, s)
}
