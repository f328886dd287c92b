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
	pod     container.Pod
	name    string
	sandbox string
	group   string
	cgroup  string
	image   string
	log     keeper.Log // Path is empty if output is not collected
	stdin   bool
	tty     bool
	// mountLabel: the SELinux label of its root; empty: none.
	mountLabel string
	// hostRoot: the host ID of its root, if it needs ID-mapped mounts.
	hostRoot uint32
	// internal marks the sandbox's init, which is not a container of the pod.
	internal bool
	// usesRunc means that its PID is that of a host process.
	usesRunc bool
	// ownShim: its record names Troupe's shim.
	ownShim bool
	// pid is its main process, if this agent started it and has not seen it exit.
	pid atomic.Uint32
	// root holds the rootfs mounts from Create, for the first start attempt.
	root atomic.Pointer[[]mount.Mount]
	// starting is set during Start, when a start marker without a task does not mean that the task was lost.
	starting atomic.Bool
	// maybePartial means that task creation may have been interrupted and left state behind.
	maybePartial atomic.Bool
	// lifted means that its pod's CPU limit is lifted until it exits.
	lifted atomic.Bool
	// exitReported: subscribers know that its current task has exited.
	exitReported atomic.Bool
}

// containerCache holds the cached containers by ID.
type containerCache struct {
	groups *shimGroups // updated on add and forget

	mu  sync.Mutex
	all map[string]*cachedContainer
}

// add stores k unless id has an entry, and returns the stored entry.
func (m *containerCache) add(id string, k *cachedContainer) *cachedContainer {
	m.mu.Lock()
	defer m.mu.Unlock()
	if old := m.all[id]; old != nil {
		return old
	}
	if m.all == nil {
		m.all = map[string]*cachedContainer{}
	}
	m.all[id] = k
	m.groups.add(k.sandbox, k.group, id)
	return k
}

// get returns nil for an unknown container.
func (m *containerCache) get(id string) *cachedContainer {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.all[id]
}

func (m *containerCache) forget(id string) {
	m.mu.Lock()
	k := m.all[id]
	delete(m.all, id)
	m.mu.Unlock()
	if k != nil {
		m.groups.remove(k.sandbox, id)
	}
}

func (m *containerCache) list() map[string]*cachedContainer {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.all)
}

func (m *containerCache) inSandbox(id string) map[string]*cachedContainer {
	in := m.list()
	maps.DeleteFunc(in, func(_ string, k *cachedContainer) bool { return k.sandbox != id })
	return in
}

// remember returns the cache entry for a container record, and creates it if needed.
func (r *Runtime) remember(c containers.Container) *cachedContainer {
	k := &cachedContainer{
		pod:  container.Pod{Namespace: c.Labels[labelNamespace], Name: c.Labels[labelPod], UID: c.Labels[labelUID]},
		name: c.Labels[labelName], sandbox: c.Labels[labelSandbox], group: c.Labels[labelGroup], cgroup: c.Labels[labelCgroup], image: c.Labels[labelImage],
		stdin: c.Labels[labelStdin] != "", tty: c.Labels[labelTTY] != "", internal: c.Labels[labelInternal] != "",
		usesRunc: isRunc(c.Runtime), ownShim: filepath.Base(c.Runtime.Name) == container.Shim, mountLabel: c.Labels[labelMountLabel],
	}
	if id, err := strconv.ParseUint(c.Labels[labelHostRoot], 10, 32); err == nil {
		k.hostRoot = uint32(id)
	}
	if path := c.Labels[labelLog]; path != "" && r.c.Logs != nil {
		k.log = keeper.Log{ContainerID: c.ID, Stdout: filepath.Join(r.ioDir(c.ID), "stdout"), Path: path, TTY: k.tty}
		k.log.Rate, _ = strconv.ParseInt(c.Labels[labelLogRate], 10, 64) // older agents did not write this label
		if !k.tty {
			k.log.Stderr = filepath.Join(r.ioDir(c.ID), "stderr")
		}
		if c.Labels[labelLease] != "" {
			k.log.Lease = k.cgroup
		}
	}
	return r.cache.add(c.ID, k)
}

// lookup returns a container's cache entry, and queries containerd on a miss.
func (r *Runtime) lookup(ctx context.Context, id string) (*cachedContainer, error) {
	if k := r.cache.get(id); k != nil {
		return k, nil
	}
	c, err := r.containers.Get(ctx, id)
	if err != nil {
		return nil, translateError(err)
	}
	return r.remember(c), nil
}
