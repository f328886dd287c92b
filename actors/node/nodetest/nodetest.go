// Package nodetest runs a node's control and node trees in virtual time, on an in-memory
// journal and the fake runtime, for the tests of the node tree's actors.
package nodetest

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/node/podworker"
	"github.com/troupe-sh/troupe/actors/node/volumes"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/rights"
	dnsfake "github.com/troupe-sh/troupe/dns/fake"
	netfake "github.com/troupe-sh/troupe/netproxy/fake"
	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/host"
	"github.com/troupe-sh/troupe/runtime/pod"
	dirfake "github.com/troupe-sh/troupe/runtime/poddir/fake"
	volumefake "github.com/troupe-sh/troupe/runtime/volume/fake"
)

// Node is the node's name, and Image is present on it.
const (
	Node  = "n1"
	Image = "docker.io/library/app:1"
)

// World is a running single-node cluster.
type World struct {
	*controltest.World
	Runtime *fake.Runtime
	Disk    *dirfake.Dir
	Volumes *volumefake.Volumes
	Table   *netfake.Table
	Filter  netfake.Filter
	Routes  *netfake.Routes
	Lease   Lease
	Probes  *Probes
	Host    host.Facts
	hostMu  sync.Mutex // guards Host, which the agent reads
	DNS     dnsfake.Server

	External volumes.External  // for the next agent; may be nil
	DRA      podworker.Devices // for the next agent; only pods with ResourceClaims need it

	Leaderless atomic.Bool // drops the node's requests to the registry
	Unwoken    atomic.Bool // suppresses notifications about the Node object

	agent       *agent.Agent // runs the node tree
	gate        *actor.PID   // the actor that runs authorize
	agentStarts int
}

// Run starts both trees in a synctest bubble, waits until the node is Ready, and calls body.
func Run(t *testing.T, body func(w *World)) {
	t.Helper()
	controltest.Run(t, func(c *controltest.World) {
		w := &World{
			World: c, Runtime: fake.New(fake.Options{}), Probes: &Probes{}, Table: netfake.New(),
			Routes: netfake.NewRoutes(pathset.Link{Name: "eth0", MTU: 1500, Prefixes: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/24")}, Default: true}),
			Host: host.Facts{
				Addr: netip.MustParseAddr("192.0.2.1"), OS: "linux", Arch: "amd64", BootID: "b1",
				CPUs: 8, Memory: 16 << 30, MemoryFree: 8 << 30, Storage: 100 << 30, StorageFree: 50 << 30, PIDs: 100, PIDsMax: 4 << 20,
			},
		}
		w.Disk = dirfake.New(time.Now, w.Runtime.Message)
		w.Volumes = volumefake.New(w.machine())
		w.Runtime.AddImage(Image, fake.Behaviour{})
		w.gate = w.System.Root.Spawn(actor.PropsFromFunc(w.authorize))
		w.StartAgent()
		w.Advance(time.Second)
		body(w)
		w.StopAgent()
		w.System.Root.Stop(w.gate)
		w.Advance(2 * time.Second) // protoactor throttles dead letters for a second
	})
}

// StartAgent starts a new node tree, which adopts what the previous agent left.
func (w *World) StartAgent() {
	w.T.Helper()
	w.agentStarts++
	c := w.Agent.Config
	c.Node = Node
	c.Features = agent.Features{{Gates: features.All()}} // a current agent, without the actors that need a host
	w.agent = agent.New(c)
	err := w.agent.StartMachine(actors.NodeDeps{
		Registry: func() *actor.PID { return w.gate }, Liveness: w.liveness, Lease: &w.Lease,
		Feed: nodeFeed{feed.FromHub(w.Journal.Hub(), Node), w}, Runtime: w.Runtime, Volumes: w.Volumes, Probes: w.Probes, Disk: w.Disk, Host: facts{w},
		External: w.External, DRA: w.DRA, Table: w.Table, Filter: &w.Filter, Routes: w.Routes, Machine: w.machine(), DNS: &w.DNS, Version: "v1.36.3+troupe.test",
	})
	if err != nil {
		w.T.Fatal(err)
	}
	w.Advance(0)
}

// nodeFeed is a feed that honors World.Unwoken.
type nodeFeed struct {
	feed.Feed
	world *World
}

// WatchNode implements [feed.Feed].
func (f nodeFeed) WatchNode(wake func()) feed.NodeWatch {
	return f.Feed.WatchNode(func() {
		if !f.world.Unwoken.Load() {
			wake()
		}
	})
}

// machineID is the ID in the node's certificate.
const machineID = "6c6f1f3c-0000-8000-8000-000000000001"

// authorize forwards the node tree's requests to the registry, and fails the test on a write that is forbidden to
// a worker node. Creating the Node is exempt, because a join does that.
func (w *World) authorize(ctx actor.Context) {
	if w.Leaderless.Load() {
		return
	}
	who := pki.Identity{Node: Node, Machine: machineID}
	message := ctx.Message()
	switch m := message.(type) {
	case *command.Commit:
		forwarded := *m
		forwarded.Changes = slices.Clone(m.Changes)
		for i, c := range forwarded.Changes {
			if node, ok := c.Object.(*corev1.Node); ok && c.Op == command.Create {
				node = node.DeepCopy()
				node.Annotations = map[string]string{pki.MachineAnnotation: machineID}
				forwarded.Changes[i].Object = node
				continue
			}
			if err := rights.Write(w.Journal.Hub(), who, c); apierrors.IsForbidden(err) {
				w.T.Errorf("the node tree made a write that is forbidden to a worker node: %v", err)
			}
		}
		message = &forwarded
	case *command.Sync: // forwarded unchanged
	default:
		return
	}
	ctx.RequestWithCustomSender(w.System.NewLocalPID(actors.RegistryPath), message, ctx.Sender())
}

func (w *World) machine() pod.Machine {
	_, allocatable := w.Host.Capacity()
	return pod.Machine{
		Name: Node, Addrs: func() []netip.Addr { return []netip.Addr{w.Host.Addr} }, Memory: w.Host.Memory,
		Allocatable: allocatable, LogDir: "/logs", ClusterDomain: "cluster.local", ClusterDNS: netip.MustParseAddr("10.96.0.10"),
		Services: feed.FromHub(w.Journal.Hub(), Node).Services,
	}
}

// liveness returns the recipient of heartbeats, or nil while the node is unreachable.
func (w *World) liveness() *actor.PID {
	if w.Silent(Node) {
		return nil
	}
	return w.System.NewLocalPID(actors.LivenessPath)
}

// Lease records the node's latest lease.
type Lease struct {
	mu    sync.Mutex
	until time.Time
}

// Extend implements heartbeat.Lease.
func (l *Lease) Extend(_ context.Context, sent time.Time, d time.Duration) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if u := sent.Add(d); u.After(l.until) {
		l.until = u
	}
	return nil
}

// Left returns the time until the lease expires.
func (l *Lease) Left() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Until(l.until)
}

// StopAgent stops the node tree. Containers keep running.
func (w *World) StopAgent() {
	w.agent.Stop()
	w.Advance(0)
}

// batchWindow is longer than the registry waits to batch writes.
const batchWindow = 150 * time.Microsecond

// Advance lets d of virtual time pass, and then waits until the actors are idle.
func (w *World) Advance(d time.Duration) { w.World.Advance(d + batchWindow) }

// RestartAgent stops and starts the node tree.
func (w *World) RestartAgent() {
	w.T.Helper()
	w.StopAgent()
	w.StartAgent()
}

// Why returns both trees' explanation of an object's state.
func (w *World) Why(key api.Key) string { return w.World.Why(key, w.agent) }

// Crash makes the actor at path panic.
func (w *World) Crash(path string) {
	w.T.Helper()
	tree := w.agent.Machine()
	if strings.HasPrefix(path, "control/") {
		tree = w.Tree
	}
	if err := tree.Fail(path); err != nil {
		w.T.Fatal(err)
	}
	w.Advance(0)
}

// Actors lists the paths of the node tree.
func (w *World) Actors() []string {
	var paths []string
	for _, a := range w.agent.Machine().Actors() {
		paths = append(paths, a.Path)
	}
	return paths
}

// Pending lists the names of an actor's timers and background calls.
func (w *World) Pending(path string) (names []string) {
	status, _ := w.agent.Machine().Actor(path)
	for _, p := range status.Pending {
		names = append(names, p.What)
	}
	return names
}

// Path returns the actor path of a pod's worker.
func Path(p *corev1.Pod) string {
	return "node/pods/" + p.Namespace + "." + p.Name + "." + string(p.UID)[:8]
}

// Pod returns a pod with one container, "c", that runs Image, after applying edit.
func Pod(name string, edit ...func(*corev1.Pod)) *corev1.Pod {
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec: corev1.PodSpec{
			NodeName:   Node,
			Containers: []corev1.Container{{Name: "c", Image: Image, ImagePullPolicy: corev1.PullIfNotPresent}},
		},
	}
	for _, e := range edit {
		e(p)
	}
	return p
}

// Policy sets the restart policy.
func Policy(r corev1.RestartPolicy) func(*corev1.Pod) {
	return func(p *corev1.Pod) { p.Spec.RestartPolicy = r }
}

// Grace sets the grace period.
func Grace(d time.Duration) func(*corev1.Pod) {
	seconds := int64(d / time.Second)
	return func(p *corev1.Pod) { p.Spec.TerminationGracePeriodSeconds = &seconds }
}

// Finalizer sets the pod's only finalizer.
func Finalizer(name string) func(*corev1.Pod) {
	return func(p *corev1.Pod) { p.Finalizers = []string{name} }
}

// Make creates a pod and waits until the actors are idle.
func (w *World) Make(p *corev1.Pod) *corev1.Pod {
	w.T.Helper()
	o := w.Create(p).(*corev1.Pod)
	w.Advance(0)
	return o
}

// Pod reads a pod; nil if it is not there.
func (w *World) Pod(name string) *corev1.Pod {
	w.T.Helper()
	if o := w.Get(api.Key{Resource: "pods", Namespace: "default", Name: name}); o != nil {
		return o.(*corev1.Pod)
	}
	return nil
}

// DeletePod deletes a pod gracefully. A negative grace means the pod's own grace period.
func (w *World) DeletePod(name string, grace time.Duration) {
	w.T.Helper()
	p := w.Pod(name)
	var seconds *int64
	if grace >= 0 {
		s := int64(grace / time.Second)
		seconds = &s
	}
	updated, gone := api.BeginDelete(p, seconds, time.Now())
	c := command.Change{Op: command.Update, Key: api.KeyOf(p), Object: updated}
	if gone { // like the API server, record the grace period first
		p = p.DeepCopy()
		p.DeletionTimestamp = new(metav1.Now())
		p.DeletionGracePeriodSeconds = new(int64) // zero
		w.Must(command.Change{Op: command.Update, Key: api.KeyOf(p), Object: p})
		c = command.Change{Op: command.Delete, Key: api.KeyOf(p)}
	}
	if w.Pod(name) != nil { // otherwise the node has removed it already
		w.Must(c)
	}
	w.Advance(0)
}

// UpdatePod changes a pod as a client does.
func (w *World) UpdatePod(name string, change func(*corev1.Pod)) {
	w.T.Helper()
	controltest.Update(w.World, api.KeyOf(w.Pod(name)), change)
	w.Advance(0)
}

// RemoveFinalizers removes all finalizers, so that a pending deletion completes.
func (w *World) RemoveFinalizers(p *corev1.Pod) {
	w.T.Helper()
	w.UpdatePod(p.Name, func(p *corev1.Pod) { p.Finalizers = nil })
}

// Send sends a message to the actor at path, and waits until the actors are idle.
func (w *World) Send(path string, message any) {
	w.System.Root.Send(w.System.NewLocalPID(path), message)
	w.Advance(0)
}

// ImagesLoaded notifies the images actor of an import.
func (w *World) ImagesLoaded() {
	w.System.Root.Send(w.System.NewLocalPID(actors.ImagesPath), pod.ImagesLoaded{})
	w.Advance(0)
}

// State formats a pod's phase and containers, as in "Running, c#1 running ready (3 Error)".
func State(p *corev1.Pod) string {
	if p == nil {
		return "gone"
	}
	parts := []string{string(p.Status.Phase)}
	for _, c := range p.Status.ContainerStatuses {
		s := fmt.Sprintf("%s#%d", c.Name, c.RestartCount)
		switch {
		case c.State.Running != nil:
			s += " running"
		case c.State.Terminated != nil:
			s += fmt.Sprintf(" %d %s", c.State.Terminated.ExitCode, c.State.Terminated.Reason)
		case c.State.Waiting != nil:
			s += " " + c.State.Waiting.Reason
		}
		if c.Ready {
			s += " ready"
		}
		if t := c.LastTerminationState.Terminated; t != nil {
			s += fmt.Sprintf(" (%d %s)", t.ExitCode, t.Reason)
		}
		parts = append(parts, s)
	}
	return strings.Join(parts, ", ")
}

// Want fails the test unless the pod's State equals state.
func (w *World) Want(name, state string) {
	w.T.Helper()
	if got := State(w.Pod(name)); got != state {
		w.T.Errorf("pod %s: %s; want %s", name, got, state)
	}
}

// Events are the reasons of a pod's events with their counts, sorted.
func (w *World) Events(name string) string {
	w.T.Helper()
	counts := map[string]int32{}
	for _, e := range controltest.List[*corev1.Event](w.World, "events", "default") {
		if e.InvolvedObject.Kind == "Pod" && e.InvolvedObject.Name == name {
			counts[e.Reason] += e.Count
		}
	}
	var parts []string
	for _, r := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%s=%d", r, counts[r]))
	}
	return strings.Join(parts, " ")
}

// Containers lists the runtime's containers by ID; none while it is down.
func (w *World) Containers() []container.Container { return listWithRetry(w.Runtime.Containers) }

// Sandboxes lists the runtime's sandboxes; none while it is down.
func (w *World) Sandboxes() []container.Sandbox { return listWithRetry(w.Runtime.Sandboxes) }

// listWithRetry retries list, which can hit faults that were injected for the agent.
func listWithRetry[T any](list func(context.Context) ([]T, error)) []T {
	for range 10 {
		if all, err := list(context.Background()); err == nil {
			return all
		}
	}
	return nil
}

// ChangeHost changes the host's facts while the agent runs.
func (w *World) ChangeHost(change func(*host.Facts)) {
	w.hostMu.Lock()
	defer w.hostMu.Unlock()
	change(&w.Host)
}

// Nothing fails the test if anything is left of any pod.
func (w *World) Nothing() {
	w.T.Helper()
	sandboxes := w.Sandboxes()
	volumes, _ := w.Volumes.Pods(w.T.Context())
	files, _ := w.Disk.Pods(w.T.Context())
	if c := w.Containers(); len(c) > 0 || len(sandboxes) > 0 || len(volumes) > 0 || len(files) > 0 {
		w.T.Errorf("want no pod resources on the node, got containers %v, sandboxes %v, volumes %v, files %v", c, sandboxes, volumes, files)
	}
	for _, path := range w.Actors() {
		if strings.HasPrefix(path, "node/pods/") {
			w.T.Errorf("want no pod actors, but %s still exists", path)
		}
	}
}

type facts struct{ w *World }

func (f facts) Facts(context.Context) (host.Facts, error) {
	f.w.hostMu.Lock()
	defer f.w.hostMu.Unlock()
	return f.w.Host, nil
}

// Usage implements usage.Host.
func (f facts) Usage(context.Context) (container.Use, error) {
	return container.Use{At: time.Now()}, nil
}

// Probes is a scriptable actors.Probes.
type Probes struct {
	mu     sync.Mutex
	answer func(pod.Target, *corev1.Probe) pod.Answer
	asked  []string
	hook   func(context.Context, pod.Target, *corev1.LifecycleHandler) error
	hooks  []string
}

// OnHook makes f run the hooks. By default they succeed immediately.
func (p *Probes) OnHook(f func(context.Context, pod.Target, *corev1.LifecycleHandler) error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hook = f
}

// Hooks returns the hooks that ran since the last call, each as container ID, path and address.
func (p *Probes) Hooks() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	hooks := p.hooks
	p.hooks = nil
	return hooks
}

// Hook implements containerworker.Hooks.
func (p *Probes) Hook(ctx context.Context, t pod.Target, h *corev1.LifecycleHandler) error {
	p.mu.Lock()
	hook := p.hook
	p.hooks = append(p.hooks, t.ID+h.HTTPGet.Path+"@"+t.Addr)
	p.mu.Unlock()
	if hook == nil {
		return nil
	}
	return hook(ctx, t, h)
}

// Answer makes f decide the probes' results. By default they pass.
func (p *Probes) Answer(f func(pod.Target, *corev1.Probe) pod.Answer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.answer = f
}

// Asked returns the probes that ran since the last call, each as container ID, path and address.
func (p *Probes) Asked() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	asked := p.asked
	p.asked = nil
	return asked
}

// Probe implements probe.Port.
func (p *Probes) Probe(_ context.Context, t pod.Target, spec *corev1.Probe) pod.Answer {
	p.mu.Lock()
	answer := p.answer
	p.asked = append(p.asked, t.ID+spec.HTTPGet.Path+"@"+t.Addr)
	p.mu.Unlock()
	if answer == nil {
		return pod.Answer{Outcome: pod.Passed}
	}
	return answer(t, spec)
}
