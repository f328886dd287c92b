package sim

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/host"
	"github.com/troupe-sh/troupe/runtime/pod"
	dirfake "github.com/troupe-sh/troupe/runtime/poddir/fake"
	volumefake "github.com/troupe-sh/troupe/runtime/volume/fake"
)

// A port is an interface through which the agent uses the host, such as the container runtime or the disk. This file
// wraps the ports' fakes with fault injection. A life is one run of the agent's process.
//
// m is a simulated node (machine_test.go), and m.audit checks the invariants (machine_audit_test.go). Probes and hooks
// are identified by their HTTP paths: /startup, /live, /ready, /after (postStart) and /before (preStop).

// describe returns the node properties that package pod needs.
func describe(name string, addr netip.Addr) pod.Machine {
	return pod.Machine{Name: name, Addrs: func() []netip.Addr { return []netip.Addr{addr} }, Memory: 16 << 30, LogDir: "/logs", ClusterDomain: "cluster.local", ClusterDNS: netip.MustParseAddr("10.96.0.10")}
}

// images maps the preloaded images to the behaviour of their containers.
var images = map[string]fake.Behaviour{
	"app:1":        {},
	"deaf:1":       {IgnoreTERM: true},
	"slow:1":       {TermAfter: 3 * time.Second},
	"prep:1":       {Exits: true, ExitAfter: 1500 * time.Millisecond},
	"done:1":       {Exits: true, ExitAfter: 4 * time.Second, Message: "done"},
	"fail:1":       {Exits: true, ExitAfter: 2 * time.Second, ExitCode: 3},
	"oom:1":        {Exits: true, ExitAfter: 5 * time.Second, OOM: true},
	"bad:1":        {FailStart: fmt.Errorf("exec: no such file: %w", container.ErrInvalid)},
	unhealthyImage: {},
}

// Containers of unhealthyImage fail their liveness probes after unhealthyAfter.
const (
	unhealthyImage = "sick:1"
	unhealthyAfter = 6 * time.Second
)

// faults holds the fractions of calls that fail before and after taking effect.
type faults struct{ before, after float64 }

var errBroken = errors.New("input/output error")

// call runs a port call with fault injection: it can fail before or after do. Calls of a crashed agent have no
// effect.
func (m *machine) call(what string, life *life, do func() error) error {
	if life.over() {
		return context.Canceled
	}
	if m.killAt > 0 {
		if m.killAt--; m.killAt == 0 {
			return m.crashDuringCall(what, do)
		}
	}
	if err := m.diskError(what); err != nil {
		return err
	}
	chance := m.w.Rand().Float64()
	if chance < m.faults.before {
		m.w.Note("%s fails", what)
		return fmt.Errorf("%s: %w", what, errBroken)
	}
	err := do()
	m.w.Note("%s: %v", what, err)
	if err == nil && m.faults.before <= chance && chance < m.faults.before+m.faults.after {
		m.w.Note("%s loses its answer", what)
		return fmt.Errorf("%s: %w", what, errBroken)
	}
	return err
}

// crashDuringCall kills the agent either before or after the call takes effect.
func (m *machine) crashDuringCall(what string, do func() error) error {
	if m.w.Rand().IntN(2) == 0 {
		m.w.Note("%s, and then dies: %v", what, do())
	} else {
		m.w.Note("dies before %s", what)
	}
	m.killAgent()
	m.died()
	return context.Canceled
}

// faultyRuntime wraps the container runtime for one agent process, with fault injection and auditing.
type faultyRuntime struct {
	container.Runtime
	m    *machine
	life *life
}

func newFaultyRuntime(m *machine) *faultyRuntime {
	return &faultyRuntime{Runtime: m.runtime, m: m, life: m.host.life}
}

func (p *faultyRuntime) call(what string, do func() error) error { return p.m.call(what, p.life, do) }

// Version implements [container.Runtime].
func (p *faultyRuntime) Version(ctx context.Context) (v string, err error) {
	err = p.call("Version", func() (err error) { v, err = p.Runtime.Version(ctx); return err })
	return v, err
}

// Configure implements [container.Runtime].
func (p *faultyRuntime) Configure(ctx context.Context, n container.Network) error {
	return p.call("Configure", func() error { return p.Runtime.Configure(ctx, n) })
}

// RunSandbox implements [container.Runtime].
func (p *faultyRuntime) RunSandbox(ctx context.Context, s container.SandboxSpec) (box container.Sandbox, err error) {
	err = p.call("RunSandbox "+s.ID, func() (err error) {
		p.m.audit.sandboxCreated(s.ID, p.m.host.Now())
		box, err = p.Runtime.RunSandbox(ctx, s)
		return err
	})
	return box, err
}

// RemoveSandbox implements [container.Runtime].
func (p *faultyRuntime) RemoveSandbox(ctx context.Context, id string) error {
	return p.call("RemoveSandbox "+id, func() error {
		p.m.audit.checkStop("RemoveSandbox", func(c container.Container) bool { return c.Sandbox == id })
		return p.Runtime.RemoveSandbox(ctx, id)
	})
}

// Sandboxes implements [container.Runtime].
func (p *faultyRuntime) Sandboxes(ctx context.Context) (all []container.Sandbox, err error) {
	err = p.call("Sandboxes", func() (err error) { all, err = p.Runtime.Sandboxes(ctx); return err })
	return all, err
}

// Create implements [container.Runtime].
func (p *faultyRuntime) Create(ctx context.Context, s container.Spec) error {
	return p.call("Create "+s.ID, func() error {
		err := p.Runtime.Create(ctx, s)
		if err == nil {
			p.m.disk.PutLog(types.UID(s.Pod.UID), s.LogPath)
		}
		return err
	})
}

// Start implements [container.Runtime].
func (p *faultyRuntime) Start(ctx context.Context, id string) error {
	return p.call("Start "+id, func() error {
		before, _ := p.Runtime.Container(ctx, id)
		spec, _ := p.m.runtime.Spec(id)
		// A container of an at-most-once pod may start only while the node has a lease from the leader.
		if spec.Lease && !p.m.lease.valid() {
			return fmt.Errorf("start %s: %w: this machine has no lease", id, container.ErrBusy)
		}
		err := p.Runtime.Start(ctx, id)
		if err == nil && before.State == container.Created {
			p.m.audit.started(before, spec.Lease)
		}
		return err
	})
}

// Signal implements [container.Runtime].
func (p *faultyRuntime) Signal(ctx context.Context, id string, sig syscall.Signal) error {
	return p.call(fmt.Sprintf("Signal %s %d", id, sig), func() error {
		p.m.audit.checkStop("Signal", func(c container.Container) bool { return c.ID == id })
		if sig == syscall.SIGTERM {
			p.m.audit.checkPreStop(id)
		}
		return p.Runtime.Signal(ctx, id, sig)
	})
}

// Remove implements [container.Runtime].
func (p *faultyRuntime) Remove(ctx context.Context, id string) error {
	return p.call("Remove "+id, func() error {
		p.m.audit.checkStop("Remove", func(c container.Container) bool { return c.ID == id })
		return p.Runtime.Remove(ctx, id)
	})
}

// Container implements [container.Runtime].
func (p *faultyRuntime) Container(ctx context.Context, id string) (c container.Container, err error) {
	err = p.call("Container "+id, func() (err error) { c, err = p.Runtime.Container(ctx, id); return err })
	return c, err
}

// Containers implements [container.Runtime].
func (p *faultyRuntime) Containers(ctx context.Context) (all []container.Container, err error) {
	err = p.call("Containers", func() (err error) { all, err = p.Runtime.Containers(ctx); return err })
	return all, err
}

// Usage implements container.Runtime.
func (p *faultyRuntime) Usage(ctx context.Context) (all []container.Usage, err error) {
	err = p.call("measure containers", func() error { all, err = p.Runtime.Usage(ctx); return err })
	return all, err
}

// Image implements [container.Runtime].
func (p *faultyRuntime) Image(ctx context.Context, name string) (i container.Image, err error) {
	err = p.call("Image "+name, func() (err error) { i, err = p.Runtime.Image(ctx, name); return err })
	return i, err
}

// Images implements [container.Runtime].
func (p *faultyRuntime) Images(ctx context.Context) (all []container.Image, err error) {
	err = p.call("Images", func() (err error) { all, err = p.Runtime.Images(ctx); return err })
	return all, err
}

// ImageDisk implements [container.Runtime].
func (p *faultyRuntime) ImageDisk(ctx context.Context) (d container.Disk, err error) {
	err = p.call("ImageDisk", func() (err error) { d, err = p.Runtime.ImageDisk(ctx); return err })
	return d, err
}

// Pull implements [container.Runtime].
func (p *faultyRuntime) Pull(ctx context.Context, name string, auth container.Auth, progress *container.Progress) (i container.Image, err error) {
	err = p.call("Pull "+name, func() (err error) { i, err = p.Runtime.Pull(ctx, name, auth, progress); return err })
	return i, err
}

// RemoveImage implements [container.Runtime].
func (p *faultyRuntime) RemoveImage(ctx context.Context, name string) error {
	return p.call("RemoveImage "+name, func() error { return p.Runtime.RemoveImage(ctx, name) })
}

// Subscribe implements [container.Runtime]. Events are delayed but stay in order. Some are duplicated, and
// dropEvents can drop them.
func (p *faultyRuntime) Subscribe(f func(container.Event)) (stop func()) {
	w, last := p.m.w, time.Duration(0)
	over := false
	deliver := func(e container.Event) {
		last = max(last, w.now+w.delay(time.Millisecond, 20*time.Millisecond, time.Second))
		w.after(last-w.now, p.life, func() {
			if !over {
				f(e)
			}
		})
		last++ // events at the same instant would be reordered
	}
	end := p.Runtime.Subscribe(func(e container.Event) {
		if p.life.over() || p.m.dropping && e.Kind != container.Gap {
			return
		}
		deliver(e)
		if w.Rand().IntN(20) == 0 {
			deliver(e)
		}
	})
	return func() {
		over = true
		end()
	}
}

// disk wraps the node's pod directories with fault injection.
type disk struct {
	*dirfake.Dir
	m *machine
}

func (d *disk) call(what string, do func() error) error { return d.m.call(what, d.m.runtimeLife, do) }

// SaveEnding implements actors.Disk.
func (d *disk) SaveEnding(ctx context.Context, uid types.UID, end pod.Ending) error {
	return d.call("SaveEnding "+string(uid), func() error { return d.Dir.SaveEnding(ctx, uid, end) })
}

// Ending implements actors.Disk.
func (d *disk) Ending(ctx context.Context, uid types.UID) (end pod.Ending, ok bool, err error) {
	err = d.call("Ending "+string(uid), func() (err error) { end, ok, err = d.Dir.Ending(ctx, uid); return err })
	return end, ok, err
}

// SaveCheckpoint implements actors.Disk.
func (d *disk) SaveCheckpoint(ctx context.Context, uid types.UID, name string, c pod.ContainerCheckpoint) error {
	return d.call(fmt.Sprintf("SaveCheckpoint %s.%s %v", uid, name, c), func() error { return d.Dir.SaveCheckpoint(ctx, uid, name, c) })
}

// Checkpoint implements actors.Disk.
func (d *disk) Checkpoint(ctx context.Context, uid types.UID, name string) (c pod.ContainerCheckpoint, err error) {
	err = d.call("Checkpoint "+string(uid), func() (err error) { c, err = d.Dir.Checkpoint(ctx, uid, name); return err })
	if err == nil && c.Stop.Cause != "" && !c.Stop.Signaled && c.Stop.Left == 0 {
		d.m.audit.graceExpired[pod.ContainerID(uid, name, c.Attempt)] = true
	}
	return c, err
}

// Pods implements actors.Disk.
func (d *disk) Pods(ctx context.Context) (uids []types.UID, err error) {
	err = d.call("list files", func() (err error) { uids, err = d.Dir.Pods(ctx); return err })
	return uids, err
}

// Remove implements actors.Disk.
func (d *disk) Remove(ctx context.Context, uid types.UID) error {
	return d.call("remove files "+string(uid), func() error { return d.Dir.Remove(ctx, uid) })
}

// Used implements actors.Disk.
func (d *disk) Used(ctx context.Context, uid types.UID) (n pod.Files, err error) {
	err = d.call("measure files "+string(uid), func() (err error) { n, err = d.Dir.Used(ctx, uid); return err })
	return n, err
}

// RemoveLog implements actors.Disk.
func (d *disk) RemoveLog(ctx context.Context, path string) error {
	return d.call("remove log "+path, func() error { return d.Dir.RemoveLog(ctx, path) })
}

// recordedPreStops returns the pod's containers whose preStop hooks are recorded on disk as started.
func (m *machine) recordedPreStops(uid types.UID) []string {
	end, _, _ := m.disk.Dir.Ending(context.Background(), uid) // cannot fail
	return end.Hooked
}

// volumes wraps the node's volumes with fault injection.
type volumes struct {
	*volumefake.Volumes
	m *machine
}

func (v *volumes) call(what string, do func() error) error {
	return v.m.call(what, v.m.runtimeLife, do)
}

// Setup implements volumes.Port.
func (v *volumes) Setup(ctx context.Context, p *corev1.Pod, s api.Sources) (paths pod.VolumePaths, err error) {
	err = v.call("set up volumes "+string(p.UID), func() (err error) { paths, err = v.Volumes.Setup(ctx, p, s); return err })
	if err != nil {
		return nil, err
	}
	return paths, nil
}

// Teardown implements volumes.Port. It fails the test if the pod has a running container.
func (v *volumes) Teardown(ctx context.Context, uid types.UID) error {
	return v.call("take down volumes "+string(uid), func() error {
		for _, c := range v.m.audit.containers() {
			if c.Pod.UID == string(uid) && c.State == container.Running && !v.m.audit.strays[c.ID] {
				v.m.w.Failf("the volumes of %s are torn down while its container %s runs", uid, c.ID)
			}
		}
		return v.Volumes.Teardown(ctx, uid)
	})
}

// Pods implements volumes.Port.
func (v *volumes) Pods(ctx context.Context) (uids []types.UID, err error) {
	err = v.call("list volumes", func() (err error) { uids, err = v.Volumes.Pods(ctx); return err })
	return uids, err
}

// memoryProbes implements probe.Port from the fake runtime's state. While call faults are injected, some probes
// also time out.
type memoryProbes struct {
	m         *machine
	passed    map[string]bool  // probes that the agent has seen pass, by container ID and path
	failed    map[string]int32 // consecutive failures, by the same key
	unhealthy map[string]bool  // containers that the agent may stop because a probe or hook failed
	hooked    map[string]bool  // started hooks, by container ID and path
}

func newMemoryProbes(m *machine) *memoryProbes {
	return &memoryProbes{m: m, passed: map[string]bool{}, failed: map[string]int32{}, unhealthy: map[string]bool{}, hooked: map[string]bool{}}
}

// healthyAfter is how long a container must run before each probe passes.
var healthyAfter = map[string]time.Duration{"/startup": time.Second, "/live": 0, "/ready": 2 * time.Second}

// Probe implements probe.Port.
func (p *memoryProbes) Probe(_ context.Context, t pod.Target, spec *corev1.Probe) pod.Answer {
	path := spec.HTTPGet.Path
	a := pod.Answer{Outcome: pod.Unknown}
	a.Err = p.m.call("probe "+t.ID+path, p.m.runtimeLife, func() error {
		a.Outcome, a.Output = p.evaluate(t, path)
		return nil
	})
	switch {
	case a.Err != nil: // a lost result counts neither for the agent nor here
	case a.Outcome == pod.Passed:
		p.passed[t.ID+path], p.failed[t.ID+path] = true, 0
	default:
		if p.failed[t.ID+path]++; path != "/ready" && p.failed[t.ID+path] >= spec.FailureThreshold {
			p.unhealthy[t.ID] = true
		}
	}
	return a
}

// Hook implements containerworker.Hooks. It returns immediately; the world delays the result.
func (p *memoryProbes) Hook(_ context.Context, t pod.Target, h *corev1.LifecycleHandler) error {
	path := h.HTTPGet.Path
	p.hooked[t.ID+path] = true
	err := p.m.call("hook "+t.ID+path, p.m.runtimeLife, func() error { return nil })
	if err != nil && path == "/after" {
		p.unhealthy[t.ID] = true
	}
	return err
}

func (p *memoryProbes) evaluate(t pod.Target, path string) (pod.Outcome, string) {
	if p.m.w.Rand().Float64() < p.m.faults.before {
		return pod.Failed, "timed out"
	}
	for _, c := range p.m.audit.containers() {
		if c.ID != t.ID || c.State != container.Running {
			continue
		}
		switch ran := p.m.host.Now().Sub(c.StartedAt); {
		case ran < healthyAfter[path], c.Image == unhealthyImage && path == "/live" && ran > unhealthyAfter:
			return pod.Failed, "HTTP probe failed with statuscode: 500"
		}
		return pod.Passed, "ok"
	}
	return pod.Failed, "connection refused"
}

// facts reports a node's capacity and usage.
type facts struct{ m *machine }

// Facts implements machine.Host.
func (f facts) Facts(context.Context) (host.Facts, error) {
	return host.Facts{
		Addr: f.m.self.Addrs()[0], OS: "linux", Arch: "amd64", BootID: fmt.Sprintf("boot-%d", f.m.boots),
		CPUs: 8, Memory: 16 << 30, MemoryFree: 8 << 30, Storage: 100 << 30, StorageFree: 50 << 30, PIDs: 100, PIDsMax: 4 << 20,
	}, nil
}

// Usage implements usage.Host.
func (f facts) Usage(context.Context) (u container.Use, err error) {
	err = f.m.call("measure the machine", f.m.runtimeLife, func() error { u = container.Use{At: f.m.host.Now()}; return nil })
	return u, err
}
