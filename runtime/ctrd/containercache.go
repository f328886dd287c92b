package ctrd

import (
	"context"
	"maps"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/mount"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/keeper"
)

// cachedContainer is the in-memory state of a container, which saves calls to containerd.
type cachedContainer struct {
	pod       container.Pod
	name      string
	sandbox   string // empty if another containerd client created the container
	shimGroup string // see shimGroups
	cgroup    string
	image     string
	layer     string // the key of its snapshot
	attempt   uint32
	log       keeper.Log // for the keeper (the log collector process); Path is empty if output is not collected
	stdin     bool
	tty       bool
	// mountLabel is the SELinux label of its rootfs, if any.
	mountLabel string
	// rootHostUID is the host UID of its root user, or 0 if it needs no ID-mapped mounts.
	rootHostUID uint32
	// isSandboxInit marks the sandbox's PID 1 (like a pause container), which is not a container of the pod.
	isSandboxInit bool
	// isRestart means that it replaces a container that has exited.
	isRestart bool
	// usesRunc means that its PID is that of a host process.
	usesRunc bool
	// usesTroupeShim means that its record names Troupe's shim instead of containerd's.
	usesTroupeShim bool
	// pid is its main process, if this agent knows it and has not seen it exit.
	pid atomic.Uint32
	// rootfs holds the rootfs mounts from Create, for the first start attempt.
	rootfs atomic.Pointer[[]mount.Mount]
	// starting is set during Start, when a start marker without a task does not mean that the task was lost.
	starting atomic.Bool
	// startPending means that its last Start has failed in a way that callers retry.
	startPending atomic.Bool
	// mayHaveLeftovers means that task creation may have been interrupted and left state behind.
	mayHaveLeftovers atomic.Bool
	// cpuLimitLifted means that its pod's CPU limit is lifted until it exits.
	cpuLimitLifted atomic.Bool
	// exitReported: subscribers know that its current task has exited.
	exitReported atomic.Bool
	// exitMissed means that it exited while its shim did not respond.
	exitMissed atomic.Bool
	// recordDeleted means that it no longer needs its layer.
	recordDeleted atomic.Bool
	// mustStop means that SIGKILL was requested for it.
	mustStop atomic.Bool
	// abandonedExecs has as keys the IDs of exec processes that could not be killed while the runtime was stalled.
	abandonedExecs sync.Map
	// killedProbes holds a [killedProbe] for each probe command that has timed out.
	killedProbes sync.Map
}

// containerCache holds the cached containers by ID.
type containerCache struct {
	groups *shimGroups // updated on add and forget

	mu  sync.Mutex
	all map[string]*cachedContainer
}

// add stores cached unless id has an entry, and returns the stored entry.
func (m *containerCache) add(id string, cached *cachedContainer) *cachedContainer {
	m.mu.Lock()
	defer m.mu.Unlock()
	if old := m.all[id]; old != nil {
		return old
	}
	if m.all == nil {
		m.all = map[string]*cachedContainer{}
	}
	m.all[id] = cached
	m.groups.add(cached.sandbox, cached.shimGroup, id)
	return cached
}

// get returns nil for an unknown container.
func (m *containerCache) get(id string) *cachedContainer {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.all[id]
}

func (m *containerCache) forget(id string) {
	m.mu.Lock()
	cached := m.all[id]
	delete(m.all, id)
	m.mu.Unlock()
	if cached != nil {
		m.groups.remove(cached.sandbox, id)
	}
}

func (m *containerCache) list() map[string]*cachedContainer {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.all)
}

func (m *containerCache) inSandbox(id string) map[string]*cachedContainer {
	in := m.list()
	maps.DeleteFunc(in, func(_ string, cached *cachedContainer) bool { return cached.sandbox != id })
	return in
}

// ensureCached returns the cache entry for a container record, and creates it if needed.
func (r *Runtime) ensureCached(c containers.Container) *cachedContainer {
	cached := &cachedContainer{
		pod:  container.Pod{Namespace: c.Labels[labelNamespace], Name: c.Labels[labelPod], UID: c.Labels[labelUID]},
		name: c.Labels[labelName], sandbox: c.Labels[labelSandbox], shimGroup: c.Labels[labelGroup], cgroup: c.Labels[labelCgroup], image: c.Labels[labelImage],
		stdin: c.Labels[labelStdin] != "", tty: c.Labels[labelTTY] != "", isSandboxInit: c.Labels[labelSandboxInit] != "",
		usesRunc: isRunc(c.Runtime), usesTroupeShim: filepath.Base(c.Runtime.Name) == container.Shim, mountLabel: c.Labels[labelMountLabel],
		isRestart: c.Labels[labelAttempt] != "0", attempt: attemptOf(c), layer: c.SnapshotKey,
	}
	if id, err := strconv.ParseUint(c.Labels[labelHostRoot], 10, 32); err == nil {
		cached.rootHostUID = uint32(id)
	}
	if path := c.Labels[labelLog]; path != "" && r.config.Logs != nil {
		cached.log = keeper.Log{ContainerID: c.ID, Stdout: filepath.Join(r.ioDir(c.ID), "stdout"), Path: path, TTY: cached.tty}
		cached.log.Rate, _ = strconv.ParseInt(c.Labels[labelLogRate], 10, 64) // older agents did not write this label
		if !cached.tty {
			cached.log.Stderr = filepath.Join(r.ioDir(c.ID), "stderr")
		}
		if c.Labels[labelLease] != "" {
			cached.log.Lease = cached.cgroup // the keeper kills this cgroup if the node's lease expires
		}
	}
	return r.cache.add(c.ID, cached)
}

// lookup returns a container's cache entry, and queries containerd on a miss.
func (r *Runtime) lookup(ctx context.Context, id string) (*cachedContainer, error) {
	if cached := r.cache.get(id); cached != nil {
		return cached, nil
	}
	c, err := r.containers.Get(ctx, id)
	if err != nil {
		return nil, translateError(err)
	}
	return r.ensureCached(c), nil
}
