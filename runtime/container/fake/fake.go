// Package fake implements the container runtime interface in memory, with an injected
// clock and no goroutines. A container's behaviour is scripted by its image or by a
// function, and faults can be injected. The fake is deterministic: the same calls
// produce the same results and events in the same order.
package fake

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/troupe-sh/troupe/runtime/container"
)

// killedExitCode is the exit code after SIGKILL.
const killedExitCode = 137

// addrReuseDelay is how long a freed address stays unused, as in production.
const addrReuseDelay = time.Minute

// Options inject the clock. Nil fields default to package time.
type Options struct {
	Now       func() time.Time
	AfterFunc func(d time.Duration, f func()) (cancel func())
}

// Behaviour scripts a container's process. With the zero value it runs forever and exits with 0 on SIGTERM,
// and every exec succeeds.
type Behaviour struct {
	FailCreate error // returned by Create
	FailStart  error // returned by Start; wrap container.ErrInvalid for a missing command

	Exits     bool          // it exits by itself
	ExitAfter time.Duration // measured from its start
	ExitCode  uint32
	OOM       bool   // that exit is an OOM kill, with code 137
	Message   string // its termination message

	IgnoreTERM bool
	TermAfter  time.Duration // from the stop signal to its exit
	TermCode   uint32
	StopSignal syscall.Signal // of the image; 0 is SIGTERM

	CPU     float64 // cores in use while it runs
	Memory  int64
	Written int64 // bytes in its writable layer

	// Exec, if not nil, handles execs in the container.
	Exec func(ctx context.Context, e container.ExecSpec) (int, error)

	// Dial, if not nil, handles connections to its sandbox.
	Dial func(port uint16) (net.Conn, error)
}

// Fault makes one future call fail.
type Fault struct {
	Method string // Create, RunSandbox, …
	Err    error
	// Done means that the call takes effect and only its response is lost.
	Done bool
	// Half interrupts the call midway: an object being created exists but is not usable yet, and one being removed
	// is stopped but still exists.
	Half bool
}

// Runtime is a [container.Runtime]. New makes one.
type Runtime struct {
	clock Options

	mu           sync.Mutex
	network      container.Network
	sandboxes    map[string]*sandbox
	containers   map[string]*process
	records      map[string]record    // image names, by their full form
	contents     map[string]content   // by image ID
	behaviours   map[string]Behaviour // by image name as asked for
	offers       map[string]Offer     // the images in registries, by full name
	disk         container.Disk
	registries   map[string]bool // hosts
	unreachable  bool            // applies to all registries
	script       func(container.Spec) (Behaviour, bool)
	faults       []Fault
	interrupted  bool // the current call has a Half fault
	disconnected bool
	freed        map[netip.Addr]time.Time
	nextPID      uint32
	calls        map[string]int

	subscribers map[int]func(container.Event)
	nextSub     int
	queue       []container.Event
	delivering  bool
}

type sandbox struct {
	spec  container.SandboxSpec
	addr  netip.Addr
	addr6 netip.Addr
	ready bool
}

type process struct {
	container.Container
	spec      container.Spec
	behaviour Behaviour
	target    string // ID of the container whose PID namespace it shares
	signals   []syscall.Signal
	cancel    []func() // cancels its exit timers
	cpu       time.Duration
}

var _ container.Runtime = (*Runtime)(nil)

// New returns an empty runtime.
func New(o Options) *Runtime {
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.AfterFunc == nil {
		o.AfterFunc = func(d time.Duration, f func()) func() {
			t := time.AfterFunc(d, f)
			return func() { t.Stop() }
		}
	}
	return &Runtime{
		clock:       o,
		sandboxes:   map[string]*sandbox{},
		containers:  map[string]*process{},
		records:     map[string]record{},
		contents:    map[string]content{},
		behaviours:  map[string]Behaviour{},
		offers:      map[string]Offer{},
		registries:  map[string]bool{},
		disk:        container.Disk{Size: 1 << 40, Free: 1 << 40},
		freed:       map[netip.Addr]time.Time{},
		calls:       map[string]int{},
		subscribers: map[int]func(container.Event){},
		nextPID:     1000,
	}
}

// beginCall locks r and takes the method's next injected fault. The method must return err instead of doing its
// work, or errAfterEffect after doing it. It must always call unlockAndDeliver.
func (r *Runtime) beginCall(method string) (errAfterEffect, err error) {
	r.mu.Lock()
	r.interrupted = false
	r.calls[method]++
	if r.disconnected {
		return nil, fmt.Errorf("%s: %w", method, container.ErrGone)
	}
	i := slices.IndexFunc(r.faults, func(f Fault) bool { return f.Method == method })
	if i < 0 {
		return nil, nil
	}
	f := r.faults[i]
	r.faults = slices.Delete(r.faults, i, i+1)
	r.interrupted = f.Half
	partlyDone := f.Half && interruptible[method]
	if f.Done || partlyDone {
		return f.Err, nil
	}
	return nil, f.Err
}

// interruptible are the methods whose partial effects are observable.
var interruptible = map[string]bool{"RunSandbox": true, "RemoveSandbox": true, "Create": true, "Remove": true}

// unlockAndDeliver delivers the queued events and unlocks r.
func (r *Runtime) unlockAndDeliver() {
	if r.delivering {
		r.mu.Unlock()
		return // the call that is delivering also takes these events, in order
	}
	r.delivering = true
	for len(r.queue) > 0 {
		e := r.queue[0]
		r.queue = r.queue[1:]
		for _, id := range slices.Sorted(maps.Keys(r.subscribers)) {
			if f, ok := r.subscribers[id]; ok {
				r.mu.Unlock()
				f(e)
				r.mu.Lock()
			}
		}
	}
	r.delivering = false
	r.mu.Unlock()
}

func (r *Runtime) emit(e container.Event) {
	if !r.disconnected {
		e.At = r.clock.Now()
		r.queue = append(r.queue, e)
	}
}

// Version implements [container.Runtime].
func (r *Runtime) Version(context.Context) (string, error) {
	errAfterEffect, err := r.beginCall("Version")
	defer r.unlockAndDeliver()
	return "fake://1", cmp.Or(err, errAfterEffect)
}

// Configure implements [container.Runtime].
func (r *Runtime) Configure(_ context.Context, n container.Network) error {
	errAfterEffect, err := r.beginCall("Configure")
	defer r.unlockAndDeliver()
	if err != nil {
		return err
	}
	if !n.PodCIDR.IsValid() {
		return fmt.Errorf("configure pod network: pod CIDR %v: %w", n.PodCIDR, container.ErrInvalid)
	}
	if n.PodCIDR6.IsValid() && !r.network.PodCIDR6.IsValid() {
		// A Gap event makes subscribers list the sandboxes again, and so find those that lack an IPv6 address.
		r.emit(container.Event{Kind: container.Gap})
	}
	r.network = n
	return errAfterEffect
}

// Network returns the network that was last configured.
func (r *Runtime) Network() container.Network {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.network
}

// RunSandbox implements [container.Runtime].
func (r *Runtime) RunSandbox(_ context.Context, s container.SandboxSpec) (container.Sandbox, error) {
	errAfterEffect, err := r.beginCall("RunSandbox")
	defer r.unlockAndDeliver()
	if err != nil {
		return container.Sandbox{}, err
	}
	b, ok := r.sandboxes[s.ID]
	if !ok {
		b = &sandbox{}
		if !s.HostNetwork {
			if b.addr, err = r.allocatePodIP(); err != nil {
				return container.Sandbox{}, fmt.Errorf("sandbox %s: %w", s.ID, err)
			}
		}
		r.sandboxes[s.ID] = b
	}
	if b.ready {
		s.Attachments = b.spec.Attachments // an intact sandbox keeps its interfaces
	}
	b.spec = s
	b.ready = !r.interrupted
	b.addr6 = cmp.Or(r.network.IPv6Of(b.addr), b.addr6)
	if errAfterEffect != nil {
		return container.Sandbox{}, errAfterEffect
	}
	return r.sandboxStatus(b), nil
}

// AddIPv6 implements [container.Runtime].
func (r *Runtime) AddIPv6(_ context.Context, id string) (container.Sandbox, error) {
	errAfterEffect, err := r.beginCall("AddIPv6")
	defer r.unlockAndDeliver()
	if err != nil {
		return container.Sandbox{}, err
	}
	b, ok := r.sandboxes[id]
	if !ok || !b.ready {
		return container.Sandbox{}, fmt.Errorf("add an IPv6 address to sandbox %s: %w", id, container.ErrNotReady)
	}
	b.addr6 = cmp.Or(b.addr6, r.network.IPv6Of(b.addr))
	if errAfterEffect != nil {
		return container.Sandbox{}, errAfterEffect
	}
	return r.sandboxStatus(b), nil
}

// allocatePodIP returns the lowest free IP. It skips the network, node and broadcast addresses.
func (r *Runtime) allocatePodIP() (netip.Addr, error) {
	cidr := r.network.PodCIDR
	if !cidr.IsValid() {
		return netip.Addr{}, fmt.Errorf("the pod network is not configured yet: %w", container.ErrNotReady)
	}
	used := map[netip.Addr]bool{}
	for _, b := range r.sandboxes {
		used[b.addr] = true
	}
	for a := cidr.Masked().Addr().Next().Next(); cidr.Contains(a) && cidr.Contains(a.Next()); a = a.Next() {
		if used[a] {
			continue
		}
		if freedAt, ok := r.freed[a]; ok && r.clock.Now().Sub(freedAt) < addrReuseDelay {
			continue
		}
		delete(r.freed, a)
		return a, nil
	}
	return netip.Addr{}, fmt.Errorf("no free pod IP in %v: %w", cidr, container.ErrBusy)
}

func (r *Runtime) sandboxStatus(b *sandbox) container.Sandbox {
	view := container.Sandbox{
		ID: b.spec.ID, Pod: b.spec.Pod, Addr: b.addr, Addr6: b.addr6, Ready: b.ready, Resources: b.spec.Resources,
		LacksIPv6: b.ready && !b.addr6.IsValid() && r.network.IPv6Of(b.addr).IsValid(),
	}
	for _, a := range b.spec.Attachments {
		attached := container.Attached{Network: a.Network, Interface: a.Interface, MAC: a.MAC}
		for _, ip := range a.IPs {
			text, _, _ := strings.Cut(ip, "/")
			if addr, err := netip.ParseAddr(text); err == nil {
				attached.IPs = append(attached.IPs, addr)
			}
		}
		view.Attached = append(view.Attached, attached)
	}
	return view
}

// LimitSandbox implements [container.Runtime].
func (r *Runtime) LimitSandbox(_ context.Context, id string, res container.Resources) error {
	errAfterEffect, err := r.beginCall("LimitSandbox")
	defer r.unlockAndDeliver()
	if err != nil {
		return err
	}
	b, ok := r.sandboxes[id]
	if !ok || !b.ready {
		return fmt.Errorf("limit sandbox %s: %w", id, container.ErrNotReady)
	}
	b.spec.Resources = res
	return errAfterEffect
}

// Update implements [container.Runtime].
func (r *Runtime) Update(_ context.Context, id string, res container.Resources, grant string) error {
	errAfterEffect, err := r.beginCall("Update")
	defer r.unlockAndDeliver()
	if err != nil {
		return err
	}
	c, ok := r.containers[id]
	switch {
	case !ok:
		return fmt.Errorf("update container %s: %w", id, container.ErrNotFound)
	case c.State != container.Running:
		return fmt.Errorf("update container %s: %w", id, container.ErrNotReady)
	case res.Memory > 0 && c.behaviour.Memory >= res.Memory:
		return fmt.Errorf("update container %s: memory limit (%d) below current usage (%d): %w", id, res.Memory, c.behaviour.Memory, container.ErrInUse)
	}
	c.spec.Resources = res
	c.Grant = grant
	return errAfterEffect
}

// RemoveSandbox implements [container.Runtime].
func (r *Runtime) RemoveSandbox(_ context.Context, id string) error {
	errAfterEffect, err := r.beginCall("RemoveSandbox")
	defer r.unlockAndDeliver()
	if err != nil {
		return err
	}
	r.removeSandbox(id)
	return errAfterEffect
}

func (r *Runtime) removeSandbox(id string) {
	b, ok := r.sandboxes[id]
	if !ok {
		return
	}
	for _, c := range r.sortedContainers() {
		if c.Sandbox == id {
			r.remove(c)
		}
	}
	if r.interrupted {
		b.ready = false
		return
	}
	delete(r.sandboxes, id)
	if b.addr.IsValid() {
		r.freed[b.addr] = r.clock.Now()
	}
	r.emit(container.Event{Kind: container.Removed, ContainerID: id})
}

// Sandboxes implements [container.Runtime].
func (r *Runtime) Sandboxes(context.Context) ([]container.Sandbox, error) {
	errAfterEffect, err := r.beginCall("Sandboxes")
	defer r.unlockAndDeliver()
	if err := cmp.Or(err, errAfterEffect); err != nil {
		return nil, err
	}
	var all []container.Sandbox
	for _, id := range slices.Sorted(maps.Keys(r.sandboxes)) {
		all = append(all, r.sandboxStatus(r.sandboxes[id]))
	}
	return all, nil
}

// Create implements [container.Runtime].
func (r *Runtime) Create(_ context.Context, s container.Spec) error {
	errAfterEffect, err := r.beginCall("Create")
	defer r.unlockAndDeliver()
	if err != nil {
		return err
	}
	if c, ok := r.containers[s.ID]; ok {
		if c.State == container.Created {
			if c.target, err = r.target(s); err != nil {
				return fmt.Errorf("create container %s: %w", s.ID, err)
			}
		}
		return errAfterEffect
	}
	image, ok := r.findImage(s.Image)
	if !ok {
		return fmt.Errorf("create container %s: image %q: %w", s.ID, s.Image, container.ErrNotFound)
	}
	var mounted []string
	for _, m := range s.Mounts {
		if m.Image == "" {
			continue
		}
		i, ok := r.findImage(m.Image)
		if !ok {
			return fmt.Errorf("create container %s: image %q: %w", s.ID, m.Image, container.ErrNotFound)
		}
		mounted = append(mounted, i.ID)
	}
	slices.Sort(mounted)
	if b, ok := r.sandboxes[s.Sandbox]; !ok || !b.ready {
		return fmt.Errorf("create container %s: sandbox %s: %w", s.ID, s.Sandbox, container.ErrNotReady)
	}
	behaviour := r.behaviour(s)
	if behaviour.FailCreate != nil {
		return fmt.Errorf("create container %s: %w", s.ID, behaviour.FailCreate)
	}
	target, err := r.target(s)
	if err != nil {
		return fmt.Errorf("create container %s: %w", s.ID, err)
	}
	behaviour.StopSignal = cmp.Or(s.StopSignal, behaviour.StopSignal, syscall.SIGTERM)
	r.containers[s.ID] = &process{
		Container: container.Container{
			ID: s.ID, Sandbox: s.Sandbox, Pod: s.Pod, Name: s.Name, Attempt: s.Attempt, Hash: s.Hash, Grant: s.Grant,
			Image: s.Image, ImageID: image.ID, ImageRef: image.Ref(s.Image), Mounted: slices.Compact(mounted), State: container.Created, CreatedAt: r.clock.Now(),
			LogPath: s.LogPath, StopSignal: behaviour.StopSignal, Healthcheck: s.Healthcheck,
		},
		spec: s, behaviour: behaviour, target: target,
	}
	// Lease marks a container of an at-most-once pod, for which no grace period is recorded.
	if !s.Lease {
		r.containers[s.ID].Grace = s.Grace
	}
	return errAfterEffect
}

// target returns the ID of the container whose PID namespace s joins, if any.
func (r *Runtime) target(s container.Spec) (string, error) {
	if box := r.sandboxes[s.Sandbox]; s.Target == "" || box.spec.SharePID || box.spec.HostPID {
		return "", nil
	}
	for _, c := range r.sortedContainers() {
		if c.Sandbox == s.Sandbox && c.Name == s.Target && c.State == container.Running {
			return c.ID, nil
		}
	}
	return "", fmt.Errorf("target container %q: %w", s.Target, container.ErrNoTarget)
}

func (r *Runtime) behaviour(s container.Spec) Behaviour {
	if r.script != nil {
		if b, ok := r.script(s); ok {
			return b
		}
	}
	return r.behaviours[s.Image]
}

// Start implements [container.Runtime].
func (r *Runtime) Start(_ context.Context, id string) error {
	errAfterEffect, err := r.beginCall("Start")
	defer r.unlockAndDeliver()
	if err != nil {
		return err
	}
	c, ok := r.containers[id]
	switch {
	case !ok:
		return fmt.Errorf("start container %s: %w", id, container.ErrNotFound)
	case c.State == container.Running:
		return errAfterEffect
	case c.State == container.Exited:
		return fmt.Errorf("start container %s: it has exited: %w", id, container.ErrNotReady)
	case !r.sandboxes[c.Sandbox].ready:
		return fmt.Errorf("start container %s: sandbox %s: %w", id, c.Sandbox, container.ErrNotReady)
	case c.behaviour.FailStart != nil:
		return fmt.Errorf("start container %s: %w", id, c.behaviour.FailStart)
	case c.target != "" && (r.containers[c.target] == nil || r.containers[c.target].State != container.Running):
		return fmt.Errorf("start container %s: target container %q: %w", id, c.spec.Target, container.ErrNoTarget)
	}
	r.nextPID++
	c.State = container.Running
	c.PID = r.nextPID
	c.StartedAt = r.clock.Now()
	if behaviour := c.behaviour; behaviour.Exits {
		r.exitLater(c, behaviour.ExitAfter, behaviour.ExitCode, behaviour.OOM)
	}
	return errAfterEffect
}

// exitLater ends a process after d.
func (r *Runtime) exitLater(c *process, d time.Duration, code uint32, oom bool) {
	c.cancel = append(c.cancel, r.clock.AfterFunc(d, func() {
		r.mu.Lock()
		defer r.unlockAndDeliver()
		r.exit(c, code, oom)
	}))
}

// exit ends a process now, if it still runs.
func (r *Runtime) exit(c *process, code uint32, oom bool) {
	if c.State != container.Running {
		return
	}
	if oom {
		code = killedExitCode
	}
	r.halt(c)
	c.State = container.Exited
	c.ExitCode = code
	c.ExitKnown = true
	c.OOMKilled = oom
	c.PID = 0
	c.FinishedAt = r.clock.Now()
	r.emit(container.Event{Kind: container.ContainerExited, ContainerID: c.ID, ExitCode: code})
	for _, other := range r.sortedContainers() {
		if other.target == c.ID {
			r.exit(other, killedExitCode, false) // it shared c's PID namespace
		}
	}
}

// halt cancels a process's exit timers and records its CPU time.
func (r *Runtime) halt(c *process) {
	for _, cancel := range c.cancel {
		cancel()
	}
	c.cancel = nil
	c.cpu = c.cpuTime(r.clock.Now())
}

func (c *process) cpuTime(now time.Time) time.Duration {
	if c.State != container.Running {
		return c.cpu
	}
	return time.Duration(float64(now.Sub(c.StartedAt)) * c.behaviour.CPU)
}

// Signal implements [container.Runtime].
func (r *Runtime) Signal(_ context.Context, id string, sig syscall.Signal) error {
	errAfterEffect, err := r.beginCall("Signal")
	defer r.unlockAndDeliver()
	if err != nil {
		return err
	}
	c, ok := r.containers[id]
	if !ok {
		return fmt.Errorf("signal container %s: %w", id, container.ErrNotFound)
	}
	if c.State != container.Running {
		return errAfterEffect
	}
	c.signals = append(c.signals, sig)
	switch behaviour := c.behaviour; {
	case sig == syscall.SIGKILL:
		r.exit(c, killedExitCode, false)
	case (sig == behaviour.StopSignal || sig == syscall.SIGTERM) && !behaviour.IgnoreTERM:
		if behaviour.TermAfter > 0 {
			r.exitLater(c, behaviour.TermAfter, behaviour.TermCode, false)
		} else {
			r.exit(c, behaviour.TermCode, false)
		}
	}
	return errAfterEffect
}

// Remove implements [container.Runtime].
func (r *Runtime) Remove(_ context.Context, id string) error {
	errAfterEffect, err := r.beginCall("Remove")
	defer r.unlockAndDeliver()
	if err != nil {
		return err
	}
	if c, ok := r.containers[id]; ok {
		r.remove(c)
	}
	return errAfterEffect
}

func (r *Runtime) remove(c *process) {
	r.exit(c, killedExitCode, false)
	if r.interrupted {
		return
	}
	delete(r.containers, c.ID)
	r.emit(container.Event{Kind: container.Removed, ContainerID: c.ID})
}

// Container implements [container.Runtime].
func (r *Runtime) Container(_ context.Context, id string) (container.Container, error) {
	errAfterEffect, err := r.beginCall("Container")
	defer r.unlockAndDeliver()
	if err := cmp.Or(err, errAfterEffect); err != nil {
		return container.Container{}, err
	}
	c, ok := r.containers[id]
	if !ok {
		return container.Container{}, fmt.Errorf("container %s: %w", id, container.ErrNotFound)
	}
	return c.Container, nil
}

// Containers implements [container.Runtime].
func (r *Runtime) Containers(context.Context) ([]container.Container, error) {
	errAfterEffect, err := r.beginCall("Containers")
	defer r.unlockAndDeliver()
	if err := cmp.Or(err, errAfterEffect); err != nil {
		return nil, err
	}
	var all []container.Container
	for _, c := range r.sortedContainers() {
		all = append(all, c.Container)
	}
	return all, nil
}

func (r *Runtime) sortedContainers() []*process {
	return slices.SortedFunc(maps.Values(r.containers), func(a, b *process) int { return strings.Compare(a.ID, b.ID) })
}

// Subscribe implements [container.Runtime]: f is called before the method that
// caused the event returns.
func (r *Runtime) Subscribe(f func(container.Event)) (stop func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	id := r.nextSub
	r.nextSub++
	r.subscribers[id] = f
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.subscribers, id)
	}
}

// Exec implements [container.Runtime].
func (r *Runtime) Exec(ctx context.Context, id string, e container.ExecSpec) (int, error) {
	errAfterEffect, err := r.beginCall("Exec")
	if err != nil {
		r.unlockAndDeliver()
		return 0, err
	}
	c, ok := r.containers[id]
	running := ok && c.State == container.Running
	r.unlockAndDeliver()
	switch {
	case !ok:
		return 0, fmt.Errorf("exec in container %s: %w", id, container.ErrNotFound)
	case !running:
		return 0, fmt.Errorf("exec in container %s: %w", id, container.ErrNotReady)
	case c.behaviour.Exec == nil:
		return 0, errAfterEffect
	}
	if e.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, e.Timeout)
		defer cancel()
	}
	code, err := c.behaviour.Exec(ctx, e)
	return code, cmp.Or(err, errAfterEffect)
}

// Dial implements [container.Runtime]. It refuses the connection unless a running container has
// Behaviour.Dial.
func (r *Runtime) Dial(_ context.Context, sandbox string, port uint16) (net.Conn, error) {
	errAfterEffect, err := r.beginCall("Dial")
	_, ok := r.sandboxes[sandbox]
	var dial func(uint16) (net.Conn, error)
	for _, c := range r.sortedContainers() {
		if c.Sandbox == sandbox && c.State == container.Running && c.behaviour.Dial != nil {
			dial = c.behaviour.Dial
		}
	}
	r.unlockAndDeliver()
	switch {
	case err != nil:
		return nil, err
	case !ok:
		return nil, fmt.Errorf("sandbox %s: %w", sandbox, container.ErrNotFound)
	case errAfterEffect != nil:
		return nil, errAfterEffect
	case dial == nil:
		return nil, fmt.Errorf("sandbox %s: port %d: %w", sandbox, port, syscall.ECONNREFUSED)
	}
	return dial(port)
}

// Stdin implements [container.Runtime]. It discards the input.
func (r *Runtime) Stdin(_ context.Context, id string) (io.WriteCloser, error) {
	if spec, ok := r.Spec(id); ok && !spec.Stdin {
		return nil, fmt.Errorf("standard input of container %s: stdin is not enabled: %w", id, container.ErrInvalid)
	}
	if err := r.requireRunning("Stdin", id); err != nil {
		return nil, err
	}
	return nowhere{io.Discard}, nil
}

type nowhere struct{ io.Writer }

// Close implements [io.Closer].
func (nowhere) Close() error { return nil }

// CloseStdin implements [container.Runtime].
func (r *Runtime) CloseStdin(_ context.Context, id string) error {
	return r.requireRunning("CloseStdin", id)
}

// Resize implements [container.Runtime].
func (r *Runtime) Resize(_ context.Context, id string, _ container.Size) error {
	return r.requireRunning("Resize", id)
}

// requireRunning implements a method that only checks that the container is running.
func (r *Runtime) requireRunning(method, id string) error {
	errAfterEffect, err := r.beginCall(method)
	defer r.unlockAndDeliver()
	if err != nil {
		return err
	}
	c, ok := r.containers[id]
	switch {
	case !ok:
		return fmt.Errorf("container %s: %w", id, container.ErrNotFound)
	case c.State != container.Running:
		return fmt.Errorf("container %s: %w", id, container.ErrNotReady)
	}
	return errAfterEffect
}

// Usage implements [container.Runtime].
func (r *Runtime) Usage(context.Context) ([]container.Usage, error) {
	errAfterEffect, err := r.beginCall("Usage")
	defer r.unlockAndDeliver()
	if err := cmp.Or(err, errAfterEffect); err != nil {
		return nil, err
	}
	var all []container.Usage
	for _, c := range r.sortedContainers() {
		if c.State == container.Running {
			now := r.clock.Now()
			all = append(all, container.Usage{
				ContainerID: c.ID, Pod: c.Pod, Name: c.Name, StartedAt: c.StartedAt,
				Use: container.Use{CPU: c.cpuTime(now), Memory: c.behaviour.Memory, At: now},
			})
		}
	}
	return all, nil
}

// Stats implements [container.Runtime] for CPU, memory and processes only.
func (r *Runtime) Stats(ctx context.Context) ([]container.Stats, error) {
	all, err := r.Usage(ctx)
	if err != nil {
		return nil, err
	}
	out := []container.Stats{{Group: "/"}}
	pods := map[string]int{} // index in out, by pod UID
	add := func(to *container.Stats, u container.Usage) {
		to.At = u.At
		to.CPU += u.CPU
		to.Processes++
		to.Memory += uint64(u.Memory)
		to.WorkingSet = to.Memory
	}
	for _, u := range all {
		at, ok := pods[u.Pod.UID]
		if !ok {
			at = len(out)
			pods[u.Pod.UID] = at
			out = append(out, container.Stats{Pod: u.Pod, Group: "/pod" + u.Pod.UID, Links: []container.Link{{Name: "eth0"}}})
		}
		spec, _ := r.Spec(u.ContainerID)
		one := container.Stats{Pod: u.Pod, Name: u.Name, ContainerID: u.ContainerID, Image: spec.Image, Group: "/pod" + u.Pod.UID + "/" + u.ContainerID, StartedAt: u.StartedAt}
		add(&one, u)
		add(&out[at], u) // the pod
		add(&out[0], u)  // the host
		out = append(out, one)
	}
	return out, nil
}

// Written implements [container.Runtime].
func (r *Runtime) Written(_ context.Context, id string) (int64, error) {
	errAfterEffect, err := r.beginCall("Written")
	defer r.unlockAndDeliver()
	if err := cmp.Or(err, errAfterEffect); err != nil {
		return 0, err
	}
	c, ok := r.containers[id]
	if !ok {
		return 0, fmt.Errorf("measure the writable layer of container %s: %w", id, container.ErrNotFound)
	}
	return c.behaviour.Written, nil
}
