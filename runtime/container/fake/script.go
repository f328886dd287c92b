package fake

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"syscall"

	"github.com/troupe-sh/troupe/runtime/container"
)

// AddImage makes an image present under name, and gives its containers a behaviour.
func (r *Runtime) AddImage(name string, b Behaviour) container.Image {
	fullName, err := container.ImageName(name)
	if err != nil {
		panic(err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	id := fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(fullName)))
	r.nameImage(fullName, id, 1<<20, nil)
	r.behaviours[name] = b
	r.behaviours[fullName] = b
	r.behaviours[id] = b
	i, _ := r.findImage(id)
	return i
}

// Script lets f override the behaviour of containers that are created from now on.
func (r *Runtime) Script(f func(container.Spec) (Behaviour, bool)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.script = f
}

// Inject makes the next call of the fault's method fail. Several wait in order.
func (r *Runtime) Inject(f Fault) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.faults = append(r.faults, f)
}

// Exit makes a container exit, as if it were killed from the host.
func (r *Runtime) Exit(id string, code uint32) {
	r.mu.Lock()
	defer r.unlockAndDeliver()
	if c, ok := r.containers[id]; ok {
		r.exit(c, code, false)
	}
}

// OOM simulates an OOM kill of a container.
func (r *Runtime) OOM(id string) {
	r.mu.Lock()
	defer r.unlockAndDeliver()
	if c, ok := r.containers[id]; ok {
		r.exit(c, killedExitCode, true)
	}
}

// RemoveBehind removes a container as another client of the runtime would.
func (r *Runtime) RemoveBehind(id string) {
	r.mu.Lock()
	defer r.unlockAndDeliver()
	if c, ok := r.containers[id]; ok {
		r.remove(c)
	}
}

// BreakSandbox makes a sandbox not ready, as if its namespaces were unmounted. Its containers keep running.
func (r *Runtime) BreakSandbox(id string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if b, ok := r.sandboxes[id]; ok {
		b.ready = false
	}
}

// Disconnect makes every method return ErrGone and drops events. Containers keep running.
func (r *Runtime) Disconnect() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.disconnected = true
}

// Reconnect undoes Disconnect and emits a Gap.
func (r *Runtime) Reconnect() {
	r.mu.Lock()
	defer r.unlockAndDeliver()
	if r.disconnected {
		r.disconnected = false
		r.emit(container.Event{Kind: container.Gap})
	}
}

// Reboot simulates a host reboot: containers exit with unknown status, and sandboxes need repair. Records,
// addresses and images remain.
func (r *Runtime) Reboot() {
	r.mu.Lock()
	defer r.unlockAndDeliver()
	for _, c := range r.containers {
		if c.State == container.Running {
			r.halt(c)
			c.State, c.PID = container.Exited, 0
		}
	}
	for _, b := range r.sandboxes {
		b.ready = false
	}
	r.queue = nil
	r.disconnected = false
	r.emit(container.Event{Kind: container.Gap})
}

// Signals are what a container was sent, in order.
func (r *Runtime) Signals(id string) []syscall.Signal {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c, ok := r.containers[id]; ok {
		return append([]syscall.Signal(nil), c.signals...)
	}
	return nil
}

// Spec returns a container's spec.
func (r *Runtime) Spec(id string) (container.Spec, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c, ok := r.containers[id]; ok {
		return c.spec, true
	}
	return container.Spec{}, false
}

// Message is what a container wrote to its termination message file.
func (r *Runtime) Message(id string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c, ok := r.containers[id]; ok && c.State == container.Exited {
		return c.behaviour.Message
	}
	return ""
}

// Calls counts the calls of a method, failed ones included.
func (r *Runtime) Calls(method string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.calls[method]
}

// All returns every container, even while disconnected.
func (r *Runtime) All() []container.Container {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := make([]container.Container, 0, len(r.containers))
	for _, c := range r.sortedContainers() {
		all = append(all, c.Container)
	}
	return all
}

// AllSandboxes returns every sandbox, even while disconnected.
func (r *Runtime) AllSandboxes() []container.Sandbox {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := make([]container.Sandbox, 0, len(r.sandboxes))
	for _, id := range slices.Sorted(maps.Keys(r.sandboxes)) {
		all = append(all, r.sandboxStatus(r.sandboxes[id]))
	}
	return all
}
