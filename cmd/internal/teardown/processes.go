package teardown

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	stopWait     = 10 * time.Second // for processes to exit after a signal
	pollInterval = 25 * time.Millisecond
)

// stopProcesses stops the agent's helper processes, and the agent if it is still running.
func (r *removal) stopProcesses(ctx context.Context) error {
	// An exiting agent may still start a keeper, so repeat until both are gone.
	for {
		pids := findProcesses(r.ownsProcess)
		agent, err := r.Dirs.PID()
		if err != nil {
			return err
		}
		if agent != 0 && !slices.Contains(pids, agent) {
			pids = append(pids, agent)
		}
		if len(pids) == 0 {
			return nil
		}
		if err := stopPIDs(ctx, pids, alive); err != nil {
			return err
		}
	}
}

// ownsProcess reports whether argv belongs to one of this agent's processes: the agent, the keeper, the
// ingress proxy, WireGuard, its private containerd or the shims of its containers.
func (a *Agent) ownsProcess(argv []string) bool {
	switch name := filepath.Base(argv[0]); {
	case name == "trouped" || name == "troupe-keeper" || name == "troupe-ingress" || name == "troupe-wireguard" || name == "containerd":
		return slices.ContainsFunc(argv[1:], func(arg string) bool {
			if _, value, ok := strings.Cut(arg, "="); ok {
				arg = value
			}
			return arg == a.Dirs.Run || strings.HasPrefix(arg, a.Dirs.Run+"/")
		})
	case strings.HasPrefix(name, "containerd-shim-") && slices.Contains(argv, "-namespace"): // an exec probe has none, and ends by itself
		return flagOf(argv, "-namespace") == a.Settings.ContainerdNamespace && flagOf(argv, "-address") == a.Settings.Containerd
	}
	return false
}

func flagOf(argv []string, name string) string {
	if i := slices.Index(argv, name); i >= 0 && i+1 < len(argv) {
		return argv[i+1]
	}
	return ""
}

// findProcesses returns the PIDs of this host's processes whose arguments match.
func findProcesses(match func(argv []string) bool) []int {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil
	}
	var out []int
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil || pid == os.Getpid() {
			continue
		}
		b, err := os.ReadFile(filepath.Join("/proc", e.Name(), "cmdline"))
		if err != nil || len(b) == 0 {
			continue // an exited process, a zombie or a kernel thread
		}
		if match(strings.Split(string(bytes.TrimRight(b, "\x00")), "\x00")) && !inContainer(pid) {
			out = append(out, pid)
		}
	}
	return out
}

// inContainer reports whether a process is in another PID namespace. A node in a container
// has the same arguments as the host's node, but its paths name other directories.
func inContainer(pid int) bool {
	ours, ourErr := os.Readlink("/proc/self/ns/pid")
	theirs, theirErr := os.Readlink(fmt.Sprintf("/proc/%d/ns/pid", pid))
	return ourErr == nil && theirErr == nil && ours != theirs
}

func alive(pid int) bool {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	return err == nil && len(b) > 0
}

// stopPIDs sends SIGTERM to processes, and SIGKILL to those that are still running after stopWait.
func stopPIDs(ctx context.Context, pids []int, isRunning func(pid int) bool) error {
	err := signalAndWait(ctx, pids, isRunning, syscall.SIGTERM)
	if errors.Is(err, errStillRunning) {
		err = signalAndWait(ctx, pids, isRunning, syscall.SIGKILL)
	}
	return err
}

var errStillRunning = errors.New("still running")

// signalAndWait sends a signal and waits for up to stopWait until the processes are gone.
func signalAndWait(ctx context.Context, pids []int, isRunning func(pid int) bool, signal syscall.Signal) error {
	for _, pid := range pids {
		if !isRunning(pid) {
			continue
		}
		if err := syscall.Kill(pid, signal); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("stop process %d: %w", pid, err)
		}
	}
	for deadline := time.Now().Add(stopWait); slices.ContainsFunc(pids, isRunning); {
		if time.Now().After(deadline) {
			return fmt.Errorf("processes %v after %s: %w; /proc/PID/stack shows where they are blocked", pids, signal, errStillRunning)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pollInterval):
		}
	}
	return nil
}
