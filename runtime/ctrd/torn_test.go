//go:build integration

package ctrd_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/suite"
	"github.com/troupe-sh/troupe/runtime/ctrd"
)

// A testNode (ctrd_test.go) is Troupe's runtime on a real containerd. m.spec(SANDBOX, ID, SCRIPT) is a busybox
// container, and m.wipe removes everything and fails the test on a leak.

// nodeWithOwnContainerd returns a node whose containerd the test may kill.
func nodeWithOwnContainerd(t *testing.T, name string) (*testNode, *ctrd.Daemon, ctrd.PrivateConfig) {
	t.Helper()
	dir := filepath.Join(base, name)
	private := ctrd.PrivateConfig{RunDir: filepath.Join(dir, "run"), DataDir: filepath.Join(dir, "data"), Log: newTestNode(t).config.Log}
	d, err := ctrd.Private(t.Context(), private)
	if err != nil {
		t.Fatal(err)
	}
	m := &testNode{logs: newFakeKeeper(t)}
	m.config = ctrd.Config{
		Address: d.Address, Namespace: name, RunDir: private.RunDir, DataDir: private.DataDir, CgroupParent: suite.CgroupParent(), Logs: m.logs, Log: private.Log,
		ShimPath: ourShim(t),
	}
	m.Runtime = m.connect(t)
	archive, err := busybox()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.Import(t.Context(), bytes.NewReader(archive)); err != nil {
		t.Fatal(err)
	}
	if err := m.Configure(t.Context(), suite.Network); err != nil {
		t.Fatal(err)
	}
	return m, d, private
}

// shims lists the node's shim processes, one per line.
func (m *testNode) shims(t *testing.T) string {
	t.Helper()
	files, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	var found []string
	for _, f := range files {
		raw, _ := os.ReadFile(f) // the process may have exited
		if line := strings.ReplaceAll(string(raw), "\x00", " "); strings.Contains(line, "-shim-") && strings.Contains(line, " "+m.config.Address+" ") {
			found = append(found, f+" "+line)
		}
	}
	return strings.Join(found, "\n")
}

// Whatever containerd leaves when it is killed during a start, a retry runs the container and removal cleans
// up.
func TestInterruptedStartsAreRecovered(t *testing.T) {
	m, d, private := nodeWithOwnContainerd(t, "torn")
	defer func() {
		m.wipe(t)
		if err := d.Stop(context.Background()); err != nil {
			t.Error(err)
		}
	}()
	bundle := func(id string) string {
		return filepath.Join(private.RunDir, "containerd/state/io.containerd.runtime.v2.task", m.config.Namespace, id)
	}
	// The states that containerd can leave behind.
	directory := func(id string) error {
		config := fmt.Sprintf(`{"ociVersion": "1.0.2", "annotations": {"io.containerd.runc.v2.group": %q}}`, id)
		return errors.Join(os.MkdirAll(filepath.Join(bundle(id), "rootfs"), 0o711), os.WriteFile(filepath.Join(bundle(id), "config.json"), []byte(config), 0o600))
	}
	shim := func(id string) error {
		if err := errors.Join(directory(id), unix.Mkfifo(filepath.Join(bundle(id), "log"), 0o700)); err != nil {
			return err
		}
		c := exec.Command(m.config.ShimPath, "-namespace", m.config.Namespace, "-address", d.Address, "-publish-binary", "containerd", "-id", id, "start")
		c.Dir, c.Env = bundle(id), append(os.Environ(), "GRPC_ADDRESS="+d.Address, "TTRPC_ADDRESS="+d.Address+".ttrpc", "NAMESPACE="+m.config.Namespace)
		if out, err := c.CombinedOutput(); err != nil {
			return fmt.Errorf("start of a shim: %w: %s", err, out)
		}
		return nil
	}
	// "dir" is only a bundle, "shim" adds a running shim, "lost" is a shim without its address file, and "runc" is only
	// runc's state directory.
	leftovers := map[string]func(id string) error{
		"dir":  directory,
		"shim": shim,
		"runc": func(id string) error {
			return os.MkdirAll(filepath.Join("/run/containerd/runc", m.config.Namespace, id), 0o711)
		},
		"lost": func(id string) error { return errors.Join(shim(id), os.Remove(filepath.Join(bundle(id), "address"))) },
	}
	// Each kind of leftover gets two pods: "runs" is started again, and "goes" is removed.
	for what := range leftovers {
		for _, fate := range []string{"runs", "goes"} {
			id := what + "-" + fate
			m.sandbox(t, sandboxSpec(id))
			if err := m.Create(t.Context(), m.spec(id, id+".c", "sleep 1000")); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := syscall.Kill(d.PID, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if err := d.Wait(t.Context()); err != nil {
		t.Fatal(err)
	}
	for what, leave := range leftovers {
		for _, fate := range []string{"runs", "goes"} {
			if err := leave(what + "-" + fate + ".c"); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := m.Start(t.Context(), "dir-goes.c"); !errors.Is(err, container.ErrGone) {
		t.Errorf("start without containerd: %v; want ErrGone", err)
	}
	var err error
	if d, err = ctrd.Private(t.Context(), private); err != nil {
		t.Fatal(err)
	}
	if err := m.Runtime.Close(); err != nil { // the agent has died as well
		t.Fatal(err)
	}
	m.Runtime = m.connect(t)
	if err := m.Configure(t.Context(), suite.Network); err != nil {
		t.Fatal(err)
	}
	for what := range leftovers {
		if err := m.RemoveSandbox(t.Context(), what+"-goes"); err != nil {
			t.Errorf("%s: removal: %v", what, err)
		}
		id := what + "-runs.c"
		if err := m.Start(t.Context(), id); err != nil {
			t.Errorf("%s: start: %v", what, err)
			continue
		}
		if c, err := m.Container(t.Context(), id); err != nil || c.State != container.Running {
			t.Errorf("%s: got %+v, %v; want a running container", what, c, err)
		}
	}
	must.Eventually(t, waitTimeout, "each pod has one shim", func() bool { return strings.Count(m.shims(t), "\n") == len(leftovers)-1 })
	for what := range leftovers {
		if err := m.RemoveSandbox(t.Context(), what+"-runs"); err != nil {
			t.Errorf("%s: removal: %v", what, err)
		}
	}
	must.Eventually(t, waitTimeout, "no shim is left", func() bool { return m.shims(t) == "" })
}

// A snapshot without a record is not reused. A task without a record is listed and can be removed. The record is
// containerd's container object.
func TestSnapshotsAndTasksWithoutARecord(t *testing.T) {
	m := newTestNode(t)
	c, err := client.New(m.config.Address)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx := namespaces.WithNamespace(t.Context(), m.config.Namespace)
	if _, err := c.SnapshotService("").Prepare(ctx, "c1", "", snapshots.WithLabels(map[string]string{"containerd.io/gc.root": "true"})); err != nil {
		t.Fatal(err)
	}
	m.sandbox(t, sandboxSpec("p1"))
	m.start(t, m.spec("p1", "c1", "sleep 1000")) // an empty root has no shell

	if err := c.ContainerService().Delete(ctx, "c1"); err != nil {
		t.Fatal(err)
	}
	all, err := m.Containers(t.Context())
	if err != nil || len(all) != 1 || all[0].ID != "c1" || all[0].State != container.Running {
		t.Fatalf("got %+v, %v; want only c1, running", all, err)
	}
	if err := m.Remove(t.Context(), "c1"); err != nil {
		t.Fatal(err)
	}
	if all, err := m.Containers(t.Context()); err != nil || len(all) > 0 {
		t.Errorf("got %+v, %v; want no containers", all, err)
	}
	if err := syscall.Kill(int(all[0].PID), 0); !errors.Is(err, syscall.ESRCH) {
		t.Errorf("signal the removed container's process: got %v, want ESRCH", err)
	}
}

// keeperWithoutLease is a keeper without the lease that a node needs to run at-most-once pods. The keeper is the
// process that collects logs, and kills such pods when the lease expires. May asks it whether a container can start.
type keeperWithoutLease struct {
	*fakeKeeper
	refuses bool
}

func (r *keeperWithoutLease) May(context.Context, string) error {
	if r.refuses {
		return errors.New("no lease")
	}
	return nil
}

// Without a lease, the keeper would kill a process in the container's cgroup, which would count as a failed
// start.
func TestNoTaskIsCreatedWithoutALease(t *testing.T) {
	m := newTestNode(t)
	logs := &keeperWithoutLease{fakeKeeper: m.logs, refuses: true}
	m.restart(t, func(c *ctrd.Config) { c.Logs = logs })
	m.sandbox(t, sandboxSpec("p1"))
	s := m.spec("p1", "c1", "sleep 1000")
	s.Lease = true
	if err := m.Create(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := m.Start(t.Context(), "c1"); !errors.Is(err, container.ErrBusy) {
			t.Errorf("start: %v; want ErrBusy", err)
		}
		if c, err := m.Container(t.Context(), "c1"); err != nil || c.State != container.Created {
			t.Errorf("got %+v, %v; want state Created", c, err)
		}
	}
	out, err := exec.Command("ctr", "-a", m.config.Address, "-n", m.config.Namespace, "tasks", "ls", "-q").CombinedOutput()
	if err != nil || len(out) > 0 {
		t.Errorf("tasks %q, %v; want none", out, err)
	}
	logs.refuses = false
	if err := m.Start(t.Context(), "c1"); err != nil {
		t.Fatal(err)
	}
	if _, name := m.shimOf(t, "c1"); name != "containerd-shim-runc-v2" {
		t.Errorf("the shim is %s; want containerd's, which creates the process before the start", name)
	}
}
