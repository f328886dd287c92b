//go:build integration && long

package storage_test

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const orderlyStop = "unpublish unstage engine-stopped driver-stopped"

// The test is not parallel, because other tests' hosts copy its mounts, and only an agent can release such copies.
func TestAServedDiskSurvivesTheStopOfASingleNode(t *testing.T) {
	dir := t.TempDir()
	h := e2e.StartWith(t, lab.Options{Name: "m1"})
	l := startServedLedger(t, dir, h, h)
	resume := func() {
		t.Helper()
		l.expectCleanFileSystem()
		h.Up()
		l.expectComplete(h)
	}

	t.Log("a host shutdown, after a restart of the agent, while another mount namespace has copies of the mounts")
	holder := exec.Command("sleep", "600")
	holder.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	must.Succeed(t, holder.Start())
	defer func() {
		_ = holder.Process.Kill() // it may have exited
		_ = holder.Wait()         // reports the signal
	}()
	h.Kill()
	h.Up()
	h.Down("--host-shutdown")
	l.expectEvents(h, orderlyStop)
	resume()

	t.Log("troupe down")
	if out := h.Troupe(append([]string{"down"}, h.DirFlags()...)...); !strings.HasPrefix(out, "agent stopped\n3 containers stopped;") {
		t.Errorf("want the agent and 3 containers stopped, got:\n%s", out)
	}
	l.expectEvents(h, orderlyStop)
	resume()

	t.Log("troupe down, with an agent that hangs")
	h.Freeze()
	h.Down()
	resume()

	if starts := strings.Fields(h.Troupe("exec", "ledger-0", "--", "cat", "/scratch/starts")); len(starts) != 4 {
		t.Errorf("the emptyDir has recorded %d starts, want 4 of the same pod", len(starts))
	}
}

// interruptedTask exits with code 0 on SIGTERM. Its container "done" has completed by then.
const interruptedTask = `apiVersion: v1
kind: Pod
metadata: {name: task}
spec:
  nodeName: m2
  restartPolicy: OnFailure
  containers:
  - {name: busy, image: "busybox:1.28", command: [sh, -c, "trap 'exit 0' TERM; touch /trapped; while sleep 0.2; do :; done"]}
  - {name: done, image: "busybox:1.28", command: ["true"]}
`

func TestAServedDiskMovesInAShutdownButNotInDown(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := e2e.StartCluster(t, 1, 1)
	server, worker := c.Hosts[0], c.Hosts[1]
	l := startServedLedger(t, dir, server, worker, server)
	expectRestarts := func(want string) {
		t.Helper()
		l.waitPodOutput("ready", "task", "test -e /trapped && echo ready")
		l.waitOutput(want, "get", "pod", "task", "-o", "jsonpath={.status.containerStatuses[*].restartCount} {.status.containerStatuses[1].state.terminated.reason}")
	}
	l.apply(interruptedTask)
	expectRestarts("0 0 Completed")

	t.Log("a user interrupts a purge, and immediately runs a plain down")
	first := worker.TroupeCommand(t.Context(), append([]string{"down", "--purge"}, worker.DirFlags()...)...)
	progress := bufio.NewReader(must.Get(first.StderrPipe())(t))
	must.Succeed(t, first.Start())
	if line := must.Get(progress.ReadString('\n'))(t); !strings.HasPrefix(line, "waiting for the agent") {
		t.Fatalf("troupe down printed %q", line)
	}
	must.Succeed(t, first.Process.Signal(os.Interrupt))
	worker.Down()
	if first.Wait() == nil {
		t.Error("the interrupted command has succeeded")
	}
	l.expectEvents(worker, orderlyStop)
	worker.Up()
	l.expectComplete(worker)
	expectRestarts("1 0 Completed")
	if starts := strings.Fields(server.Troupe("exec", "ledger-0", "--", "cat", "/scratch/starts")); len(starts) != 2 {
		t.Errorf("the emptyDir has recorded %d starts, want 2 of the same pod", len(starts))
	}

	worker.Down("--host-shutdown")
	l.expectEvents(worker, orderlyStop)
	if inUse := server.Troupe("get", "node", worker.Name, "-o", "jsonpath={.status.volumesInUse[*]}"); inUse != "" {
		t.Fatalf("the stopped node still reports %s as in use", inUse)
	}
	l.expectComplete(server)
}

func TestAServedDiskSurvivesTheShutdownOfTheCluster(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := e2e.NewCluster(t)
	c.Containerd = nil // a host can reboot only with its own
	c.Start(3, 0)
	last := c.Hosts[2]
	last.Troupe("cordon", "m1", "m2")
	l := startServedLedger(t, dir, last, last)

	c.Hosts[0].Down("--host-shutdown")
	c.Hosts[1].Down("--host-shutdown")
	l.awaitEntries(200) // long enough for the mounter to begin rereading the PVC without a quorum
	last.Down("--host-shutdown")
	l.expectEvents(last, orderlyStop)
	l.expectCleanFileSystem()

	for _, h := range c.Hosts {
		h.Reboot()
	}
	var booting sync.WaitGroup
	for _, h := range c.Hosts {
		booting.Go(func() {
			if _, stderr, code := h.TryUp(); code != 0 {
				t.Errorf("troupe up on %s: exit code %d: %s", h.Name, code, stderr)
			}
		})
	}
	booting.Wait()
	l.expectComplete(last)
}

// The events show that the shutdown went on in order. nodetest checks its duration, in virtual time.
func TestAServedDiskIsFlushedIfItsDriverHangs(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	h := e2e.StartWith(t, lab.Options{Name: "m1", Flags: []string{"--shutdown-grace-period=20s"}})
	l := startServedLedger(t, dir, h, h)
	for _, c := range []struct{ call, flag, events string }{
		{"unpublish", "--host-shutdown", "engine-stopped driver-stopped"},
		{"unstage", "--grace=2s", "unpublish engine-stopped driver-stopped"},
	} {
		t.Logf("troupe down %s, while the driver hangs in %s", c.flag, c.call)
		hang := filepath.Join(dir, "hang-"+c.call)
		must.Succeed(t, os.WriteFile(hang, nil, 0o644))
		h.Down(c.flag)
		l.expectEvents(h, c.events)
		must.Succeed(t, os.Remove(hang))
		h.Up()
		l.expectComplete(h)
	}
}
