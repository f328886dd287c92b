package ctrd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/errdefs"
	"github.com/containerd/typeurl/v2"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/hugepages"
	"github.com/troupe-sh/troupe/runtime/container"
)

// A pod with shareProcessNamespace needs a PID 1 that outlives its containers, like Kubernetes' pause container.
// It is "troupe-keeper init" in an otherwise empty container. Its PID namespace is pinned (bind-mounted to a
// file), so that containers join it by a stable path.

const initBinary = "/troupe-keeper"

// initOOMScoreAdj is below that of any container, because the exit of PID 1 kills them all.
const initOOMScoreAdj = -998

func initID(sandbox string) string { return sandbox + "-init" }

func (r *Runtime) initPin(sandbox string) string {
	return filepath.Join(r.config.RunDir, "netns", sandbox, "pid")
}

// initRuns reports whether a sandbox's init process is running, without querying containerd.
func (r *Runtime) initRuns(sandbox string) bool {
	cached := r.cache.get(initID(sandbox))
	return cached != nil && r.readState(initID(sandbox), cached).exit == nil
}

// initNS returns the path of the PID namespace of a sandbox's init process.
func (r *Runtime) initNS(ctx context.Context, sandbox string) (string, error) {
	p, err := r.task(ctx, initID(sandbox))
	if err != nil && !errors.Is(err, container.ErrNotFound) {
		return "", err
	}
	mayBeRunning := err == nil && (running(p) || p.Status == task.Status_UNKNOWN)
	if !mayBeRunning {
		return "", fmt.Errorf("init process of sandbox %s: %w", sandbox, container.ErrNotReady)
	}
	return r.initPin(sandbox), nil
}

// runInit starts a sandbox's init process unless it is running.
func (r *Runtime) runInit(ctx context.Context, s container.SandboxSpec) error {
	if r.config.KeeperPath == "" {
		return fmt.Errorf("the path of troupe-keeper is not configured: %w", container.ErrInvalid)
	}
	id := initID(s.ID)
	p, err := r.task(ctx, id)
	if err != nil && !errors.Is(err, container.ErrNotFound) {
		return err
	}
	if err == nil && running(p) {
		return pinPID(p.Pid, r.initPin(s.ID))
	}
	if r.shimWatches.isWatched(s.ID) { // the init process may still be running
		return errShimSilent
	}
	// The exit of an earlier init killed its whole PID namespace, so start from scratch.
	if err := r.remove(ctx, id); err != nil {
		return err
	}
	root := r.stateDir(s.ID, id).file("root")
	if err := os.MkdirAll(root, 0o755); err != nil {
		return err
	}
	runtime, rootHostUID, err := r.runtimeForSandbox(s, false) // init does not depend on the node's lease
	if err != nil {
		return err
	}
	if err := os.Chown(root, int(rootHostUID), int(rootHostUID)); err != nil { // runc creates mount points there
		return err
	}
	in := specInput{
		Spec: container.Spec{
			ID: id, Sandbox: s.ID, Command: []string{initBinary, "init"}, Env: hugepages.Disable(nil),
			Mounts:    []container.Mount{{HostPath: r.config.KeeperPath, ContainerPath: initBinary, ReadOnly: true}},
			Resources: container.Resources{OOMScoreAdj: initOOMScoreAdj},
			Security:  container.Security{ReadOnlyRoot: true, NoNewPrivs: true, MaskedPaths: true},
		},
		sandboxSpec: s, paths: r.sandboxes.Paths(s), oomFloor: r.oomFloor, shimGroup: r.shimGroups.join(s.ID, id), blankMountNS: r.blankMountNSPath(),
		user: specs.User{AdditionalGids: []uint32{0}}, rootHostUID: rootHostUID, rlimits: r.rlimits(),
	}
	oci, err := in.oci()
	if err != nil {
		return err
	}
	oci.Root.Path = root
	spec, err := typeurl.MarshalAny(oci)
	if err != nil {
		return err
	}
	record := containers.Container{
		ID: id, Spec: spec, Runtime: runtime,
		Labels: map[string]string{
			labelSandbox: s.ID, labelSandboxInit: "true", labelGroup: in.shimGroup, labelCgroup: in.cgroup(),
		},
	}
	if _, err := r.containers.Create(ctx, record); err != nil && !errdefs.IsAlreadyExists(err) {
		return translateError(err)
	}
	cached := r.ensureCached(record)
	if err := r.createTask(ctx, id, cached); err != nil {
		return translateError(err)
	}
	started, err := r.tasks.Start(ctx, &tasks.StartRequest{ContainerID: id})
	if err != nil {
		return translateError(err)
	}
	return pinPID(started.Pid, r.initPin(s.ID))
}

// pinPID bind-mounts the PID namespace of pid at pin, replacing any earlier mount.
func pinPID(pid uint32, pin string) error {
	from := fmt.Sprintf("/proc/%d/ns/pid", pid)
	if a, err := os.Stat(from); err == nil {
		if b, err := os.Stat(pin); err == nil && os.SameFile(a, b) {
			return nil
		}
	}
	if err := unpin(pin); err != nil {
		return err
	}
	if err := touch(pin, 0o444); err != nil {
		return err
	}
	return unix.Mount(from, pin, "", unix.MS_BIND, "")
}

func unpin(pin string) error {
	if err := unix.Unmount(pin, unix.MNT_DETACH); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("unpin %s: %w", pin, err)
	}
	return nil
}
