package ctrd

import (
	"slices"
	"syscall"
	"time"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/internal/runcstate"
)

// shimMember is a container of a pod whose shim does not respond.
type shimMember struct {
	id      string
	cached  *cachedContainer
	process runcstate.Process
}

// waitsToStart excludes earlier attempts that runc does not know either, as after a start error or a reboot.
func (m shimMember) waitsToStart() bool {
	return m.cached.startPending.Load() && m.process.Phase == runcstate.Unstarted
}

// superviseWithoutShim returns the containers of a sandbox, except for its init process. It reports the exits that
// the shim has missed, whose codes would be lost with the shim.
func (r *Runtime) superviseWithoutShim(sandbox string) (members []shimMember) {
	for id, cached := range r.cache.inSandbox(sandbox) {
		if cached.isSandboxInit {
			continue
		}
		state := r.readState(id, cached)
		m := shimMember{id: id, cached: cached}
		switch {
		case state.exit != nil:
			m.process.Phase = runcstate.Exited
		case state.startedAt.IsZero():
			m.process.Phase = runcstate.Unstarted
		default:
			m.process = r.mainProcess(id, cached)
		}
		if m.process.Phase == runcstate.Running {
			cached.pid.Store(uint32(m.process.PID)) // so that an adopted container gets its stop signal too
		}
		if m.process.Phase == runcstate.Exited && state.exit == nil {
			cached.exitMissed.Store(true)
			r.events.taskExited(id, m.process.ExitCode, time.Now())
		}
		members = append(members, m)
	}
	return members
}

// mainProcess returns the state of a container's main process, as far as it is certain.
func (r *Runtime) mainProcess(id string, cached *cachedContainer) runcstate.Process {
	p := runcstate.Read(r.config.Namespace, id)
	unknownToRunc := p.Phase == runcstate.Unstarted && p.PID == 0
	switch {
	case unknownToRunc && (!cached.usesRunc || cgroup.Busy(cached.cgroup)):
		p.Phase = runcstate.Unknown
	case p.Phase == runcstate.Exited && p.Threads > 1 && cgroup.Busy(cached.cgroup):
		p.Phase = runcstate.Running // a program can outlive its main thread
	}
	return p
}

// holdsUpPod reports whether a hung shim has to be killed, which kills all its containers. A working container is
// given up only for one that has died or must stop, and not for a new one, such as a debug container.
func holdsUpPod(members []shimMember) bool {
	// containerd's shim does not respond while a slow runc starts a container. That start has its own deadline.
	if slices.ContainsFunc(members, func(m shimMember) bool { return m.cached.starting.Load() }) {
		return false
	}
	oneHasDied := slices.ContainsFunc(members, func(m shimMember) bool { return m.cached.exitMissed.Load() })
	mayBeWorking := false
	for _, m := range members {
		switch m.process.Phase {
		case runcstate.Reaped:
			return true
		case runcstate.Unstarted:
			followsAnExit := m.cached.isRestart || oneHasDied
			if m.waitsToStart() && followsAnExit {
				return true
			}
		case runcstate.Running, runcstate.Unknown:
			if m.cached.mustStop.Load() {
				return true
			}
			mayBeWorking = true
		}
	}
	return !mayBeWorking
}

// killHungShim kills a sandbox's shim and its containers. containerd then reports that all its tasks have exited.
func (r *Runtime) killHungShim(sandbox string) {
	members := r.superviseWithoutShim(sandbox)
	for _, m := range members {
		if !m.waitsToStart() {
			continue
		}
		// Without its start marker, the exit of the container's task is ignored, and it can still start.
		if err := removeIfExists(r.stateDir(sandbox, m.id).started()); err != nil {
			r.config.Log.Warn("cannot record that a container has not started", "container", m.id, "error", err)
		}
	}
	if !r.killShims(ofSandbox(sandbox)) {
		return
	}
	r.config.Log.Warn("killed a shim that did not respond", "pod", sandbox)
	r.events.emit(container.Event{Kind: container.ShimKilled, ContainerID: sandbox, At: time.Now()})
	for _, m := range members {
		m.cached.signalDirectly(syscall.SIGKILL) // containerd gives up its own cleanup after five seconds
	}
}
