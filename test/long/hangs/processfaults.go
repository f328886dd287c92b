package hangs

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// daemon is a program of which a node runs at most one process.
type daemon string

const (
	agent        daemon = "trouped"
	containerd   daemon = "containerd"
	keeper       daemon = "troupe-keeper"
	ingressProxy daemon = "troupe-ingress"
	wireGuardGo  daemon = "troupe-wireguard"
	mounter      daemon = "troupe-mounter"
)

func findDaemon(node *lab.Host, program daemon) (pid int, found bool) {
	if program == agent {
		return node.PID(), true
	}
	if program == containerd && node.Options.Containerd != nil {
		return node.Options.Containerd.PID(), true
	}
	pids := node.Processes(string(program))
	if len(pids) == 0 {
		return 0, false
	}
	return slices.Min(pids), true // a child has the same name until it calls exec
}

// pidOf returns the PID of one of the victim's daemons.
func (s *scenario) pidOf(program daemon) int {
	s.t.Helper()
	pid, found := findDaemon(s.victim, program)
	if !found {
		s.t.Fatalf("%s does not run on %s", program, s.victim.Name)
	}
	return pid
}

// isAlive is false for a zombie.
func isAlive(pid int) bool {
	commandLine, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	return err == nil && len(commandLine) > 0
}

// pause stops a process until resume is called or the row ends.
func (s *scenario) pause(pid int) (resume func()) {
	s.t.Helper()
	s.logf("stop process %d", pid)
	process := must.Get(os.FindProcess(pid))(s.t)
	must.Succeed(s.t, process.Signal(syscall.SIGSTOP))
	resume = sync.OnceFunc(func() { _ = process.Signal(syscall.SIGCONT) }) // it may have been killed
	s.t.Cleanup(resume)
	return resume
}

// hang stops one of the victim's daemons, which Troupe may then replace.
func (s *scenario) hang(program daemon) (pid int) {
	s.t.Helper()
	pid = s.pidOf(program)
	delete(s.protectedProcesses, pid)
	s.pause(pid)
	return pid
}

func (s *scenario) awaitExit(pid int) {
	s.t.Helper()
	s.eventually(fmt.Sprintf("process %d has exited", pid), func() error {
		if isAlive(pid) {
			return errors.New("it still exists")
		}
		return nil
	})
}

// processesOf returns the PIDs of the container and the shim of a pod on the victim. It does not
// list containerd's tasks, which would wait for the hung shims of other rows.
func (s *scenario) processesOf(p *corev1.Pod) (container, shim int) {
	s.t.Helper()
	state := s.victim.Exec("runc", "--root", "/run/containerd/runc/"+s.victim.ID, "state", e2e.ContainerID(p))
	container = s.numberAfter(`"pid":`, state)
	status := must.Get(os.ReadFile(fmt.Sprintf("/proc/%d/status", container)))(s.t)
	shim = s.numberAfter("PPid:", string(status))
	if !slices.Contains(s.victim.Processes("containerd-shim-troupe-v2"), shim) {
		s.t.Fatalf("the parent of the container of %s, process %d, is not a shim of %s", p.Name, shim, s.victim.Name)
	}
	return container, shim
}

func (s *scenario) numberAfter(label, text string) (n int) {
	s.t.Helper()
	_, rest, _ := strings.Cut(text, label)
	if _, err := fmt.Sscanf(rest, "%d", &n); err != nil {
		s.t.Fatalf("no number after %s in %q: %v", label, text, err)
	}
	return n
}
