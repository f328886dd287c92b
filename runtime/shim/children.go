package shim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// exit is how a process ended.
type exit struct {
	code uint32
	at   time.Time
}

func bySignal(s unix.Signal) uint32 { return 128 + uint32(s) }

// codeUnknown is containerd's for an end that nobody saw.
const codeUnknown = 255

// children are those of this process: runc, and what runc leaves behind when it ends.
// Nothing else in the process may wait for one.
type children struct {
	mu       sync.Mutex // held while one is collected: until then its number is not another's
	awaited  map[int]chan exit
	adopting int          // so many runs of runc may leave one
	early    map[int]exit // those that ended meanwhile, and that nobody awaited yet
}

// reap makes this process the parent of orphans, and collects all that end.
func reap() (*children, error) {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return nil, fmt.Errorf("become a child subreaper: %w", err)
	}
	c := &children{awaited: map[int]chan exit{}, early: map[int]exit{}}
	ended := make(chan os.Signal, 1)
	signal.Notify(ended, unix.SIGCHLD)
	go func() {
		for range ended {
			c.collect()
		}
	}()
	return c, nil
}

func (c *children) collect() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		var status unix.WaitStatus
		pid, _ := unix.Wait4(-1, &status, unix.WNOHANG, nil) // it fails where there is no child
		if pid <= 0 {
			return
		}
		e := exit{uint32(status.ExitStatus()), time.Now()}
		if status.Signaled() {
			e.code = bySignal(status.Signal())
		}
		if to, ok := c.awaited[pid]; ok {
			to <- e
			delete(c.awaited, pid)
		} else if c.adopting > 0 {
			c.early[pid] = e
		}
	}
}

// child is one whose end is awaited.
type child struct {
	pid   int
	ended chan exit
}

// run returns when a program has ended. When ctx does, it is killed with its children.
func (c *children) run(ctx context.Context, path string, args []string, attr *syscall.ProcAttr) (_ exit, err error) {
	if ctx.Err() != nil {
		return exit{}, context.Cause(ctx)
	}
	program := &child{ended: make(chan exit, 1)}
	c.mu.Lock()
	if program.pid, err = syscall.ForkExec(path, append([]string{path}, args...), attr); err == nil {
		c.awaited[program.pid] = program.ended
	}
	c.mu.Unlock()
	if err != nil {
		return exit{}, fmt.Errorf("run %s: %w", path, err)
	}
	defer context.AfterFunc(ctx, func() { c.killFamily(program) })()
	return <-program.ended, nil
}

func (c *children) killFamily(parent *child) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.awaited[parent.pid] != parent.ended {
		return
	}
	_ = unix.Kill(parent.pid, unix.SIGSTOP) // it gets no more, and leaves none to another
	all, _ := filepath.Glob("/proc/[0-9]*/status")
	for _, file := range all {
		status, _ := os.ReadFile(file) // or it has ended
		if pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file))); bytes.Contains(status, fmt.Appendf(nil, "\nPPid:\t%d\n", parent.pid)) {
			_ = unix.Kill(pid, unix.SIGKILL)
		}
	}
	_ = unix.Kill(parent.pid, unix.SIGKILL)
}

// adopt awaits the process that leave names. It may have ended before leave returns.
func (c *children) adopt(leave func() (pid int, err error)) (*child, error) {
	c.mu.Lock()
	c.adopting++
	c.mu.Unlock()
	pid, err := leave()
	c.mu.Lock()
	defer c.mu.Unlock()
	e, seen := c.early[pid]
	if c.adopting--; c.adopting == 0 {
		clear(c.early)
	}
	if err != nil {
		return nil, err
	}
	left := &child{pid, make(chan exit, 1)}
	switch err := unix.Waitid(unix.P_PID, pid, new(unix.Siginfo), unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil); {
	case !errors.Is(err, unix.ECHILD):
		c.awaited[pid] = left.ended
	case seen:
		left.ended <- e
	default:
		left.ended <- exit{codeUnknown, time.Now()}
	}
	return left, nil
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
