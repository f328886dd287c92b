package machine_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/actors/node/machine"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/host"
)

// The machine actor maintains this node's Node object, as kubelet does. Time is virtual, and w.Crash restarts the
// actor. It checks the host and the runtime every 5 s, so the tests advance by 6 s to see a change.

// world fakes the actor's surroundings: the registry (which stores its writes), the feed (its watch of the Node) and
// the host.
type world struct {
	*actortest.Kit
	mu       sync.Mutex // the registry and the actor's background calls run concurrently
	runtime  *fake.Runtime
	facts    host.Facts
	factsErr error // of Facts
	node     *corev1.Node
	version  int
	refuse   error
	writes   []string
	events   []string
	sources  []corev1.EventSource
	wake     func()

	reserved func(context.Context) (api.Reserved, error)
	inspect  func(context.Context) host.Health

	registration machine.Registration
	mesh         netip.Addr
	updateErr    error                 // of each update of the Node
	afterUpdate  func(*corev1.Node)    // another writer's change, before the watch shows an update; may be nil
	beforeStatus func(*corev1.Node)    // another writer's change, just before the next write of the status; may be nil
	editConfig   func(*machine.Config) // may be nil

	network   clusternet.Options
	chain     bool
	configure func(container.Network) error // called before the runtime's Configure, under mu; may be nil
}

// set calls change under the lock.
func (w *world) set(change func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	change()
}

func (w *world) Facts(context.Context) (host.Facts, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.factsErr != nil {
		return host.Facts{}, w.factsErr
	}
	return w.facts, nil
}

// Node, Close and WatchNode are the feed.
func (w *world) Node() (*corev1.Node, bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.node, w.node != nil, nil
}
func (w *world) Close()                               {}
func (w *world) WatchNode(wake func()) feed.NodeWatch { w.wake = wake; return w }

func (w *world) store(n *corev1.Node) {
	w.version++
	n.ResourceVersion = strconv.Itoa(w.version)
	w.node = n
}

func (w *world) registry(ctx actor.Context) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch m := ctx.Message().(type) {
	case *command.Sync:
		ctx.Respond(&command.Synced{})
	case *command.Commit:
		if w.refuse != nil {
			ctx.Respond(&command.Committed{ID: m.ID, Err: w.refuse})
			return
		}
		results := make([]command.Result, len(m.Changes))
		for i, c := range m.Changes {
			if e, ok := c.Object.(*corev1.Event); ok {
				w.events = append(w.events, fmt.Sprintf("%s %s/%s", e.Reason, e.InvolvedObject.APIVersion, e.InvolvedObject.Kind))
				w.sources = append(w.sources, e.Source)
				continue
			}
			n := c.Object.(*corev1.Node).DeepCopy()
			if c.Op == command.Update && w.updateErr != nil {
				results[i].Err = w.updateErr
				continue
			}
			if c.Op == command.Status && w.beforeStatus != nil {
				changed := w.node.DeepCopy()
				w.beforeStatus(changed)
				w.beforeStatus = nil
				w.store(changed)
			}
			if c.Op == command.Status && c.Version != 0 && c.Version != api.VersionOf(w.node) {
				results[i].Err = apierrors.NewConflict(corev1.Resource("nodes"), n.Name, errors.New("it has been modified"))
				continue
			}
			switch c.Op {
			case command.Create:
				w.writes = append(w.writes, "create")
				n.UID, n.Spec.PodCIDR = "n-uid", "10.1.0.0/24"
			case command.Update:
				w.writes = append(w.writes, "update")
				if w.afterUpdate != nil {
					w.afterUpdate(n)
				}
			case command.Status:
				w.writes = append(w.writes, "status "+ready(n))
				status := n.Status
				n = w.node.DeepCopy()
				n.Status = status
			}
			w.store(n)
			results[i].Object = n
		}
		ctx.Respond(&command.Committed{ID: m.ID, Results: results})
	}
}

func ready(n *corev1.Node) string {
	for _, c := range n.Status.Conditions {
		if c.Type == corev1.NodeReady {
			return string(c.Status)
		}
	}
	return "none"
}

// written returns the writes since the last call: "create", "update", or "status" with the Ready condition.
func (w *world) written() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := w.writes
	w.writes = nil
	return out
}

func newWorld() *world {
	return &world{
		runtime: fake.New(fake.Options{}),
		facts: host.Facts{
			Addr: netip.MustParseAddr("192.0.2.1"), OS: "linux", Arch: "arm64", OSImage: "Debian", Kernel: "6.1", MachineID: "m", BootID: "b",
			CPUs: 4, Memory: 4 << 30, MemoryFree: 2 << 30, Storage: 100 << 30, StorageFree: 50 << 30, PIDs: 10, PIDsMax: 1000,
		},
	}
}

// A cluster member's Node is created when it joins, so a missing Node means that it was removed.
func TestARemovedNodeDoesNotRegisterAgain(t *testing.T) {
	runAs(t, newWorld(), clusterMember, func(w *world) {
		w.Start()
		w.Advance(time.Minute)
		if got := w.written(); len(got) > 0 {
			t.Errorf("writes %v, want none", got)
		}
	})
}

func run(t *testing.T, body func(w *world)) {
	t.Helper()
	runAs(t, newWorld(), singleNode, body)
}

// The values of runAs's joined parameter.
const clusterMember, singleNode = true, false

// runAs runs the actor as a member of a cluster, or as a single node.
func runAs(t *testing.T, w *world, joined bool, body func(w *world)) {
	t.Helper()
	var kit *actortest.Kit
	producer := func() actor.Actor {
		config := machine.Config{
			Joined: joined, Reserved: w.reserved, Inspect: w.inspect, Registration: w.registration, MeshAddress: w.mesh,
			Kernel: mailbox.Real(), Log: kit.Log(), Node: "n1", Feed: w, Runtime: scriptedRuntime{w.runtime, w}, Network: w.network, CNIChain: w.chain, Host: w, Version: "v1", MaxPods: 50,
			Registry: func() *actor.PID { return kit.PID("control/registry") }, Routes: func() *actor.PID { return kit.PID("node/routes") }, Labels: map[string]string{"zone": "a"},
			Taints: []corev1.Taint{{Key: "k", Effect: corev1.TaintEffectNoSchedule}}, ClusterCIDR: netip.MustParsePrefix("10.1.0.0/16"),
		}
		if w.editConfig != nil {
			w.editConfig(&config)
		}
		return machine.New(config)()
	}
	actortest.Run(t, producer, func(k *actortest.Kit) {
		kit, w.Kit = k, k
		k.Play("control/registry", w.registry)
		k.Play("node/routes", func(actor.Context) {})
		body(w)
	})
}

// A warning with Repeat is recorded every five minutes: at 0, 5 and 10.
func TestAWarningIsRepeatedOnRequestWhileItLasts(t *testing.T) {
	w, warnings := newWorld(), []host.Warning{{Reason: "Once"}, {Reason: "Lasting", Repeat: true}}
	w.inspect = func(context.Context) (h host.Health) {
		w.set(func() { h.Warnings = warnings })
		return h
	}
	runAs(t, w, singleNode, func(w *world) {
		w.Start()
		w.Advance(12 * time.Minute)
		w.set(func() { warnings = nil })
		w.Advance(12 * time.Minute)
		w.set(func() {
			if all := strings.Join(w.events, " "); strings.Count(all, "Once") != 1 || strings.Count(all, "Lasting") != 3 {
				t.Errorf("events: %s, want Once once and Lasting three times", all)
			}
		})
	})
}

// Reserved endpoints are the host's listening ports, which Services must not take over.
func TestReservedEndpointsAreReportedWhenTheyChange(t *testing.T) {
	w, listener := newWorld(), netip.MustParseAddrPort("0.0.0.0:22")
	w.reserved = func(context.Context) (api.Reserved, error) {
		w.mu.Lock()
		defer w.mu.Unlock()
		return api.Reserved{TCP: []netip.AddrPort{listener}}, nil
	}
	runAs(t, w, singleNode, func(w *world) {
		w.Start()
		w.written()
		for _, want := range [][]string{nil, {"update"}} {
			w.Advance(time.Minute)
			if got := w.written(); !slices.Equal(got, want) {
				t.Errorf("writes %v, want %v", got, want)
			}
			if got := api.ReservedOf(w.node).TCP; !slices.Equal(got, []netip.AddrPort{listener}) {
				t.Errorf("the Node reserves %v, want %v", got, listener)
			}
			w.set(func() { listener = netip.MustParseAddrPort("0.0.0.0:25") })
		}
	})
}

// An upgrade is on trial, and can be rolled back, while the Node has the annotation. features.With() lists this
// release's features, and older lacks the first of them.
func TestNewFeaturesAreDeclaredOnlyAfterAnUpgradeHasSucceeded(t *testing.T) {
	w, older := newWorld(), features.With()[1:]
	w.store(&corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n-uid", Annotations: map[string]string{liveness.UpgradeAnnotation: "1m"}},
		Spec:       corev1.NodeSpec{PodCIDR: "10.1.0.0/24"},
		Status:     corev1.NodeStatus{DeclaredFeatures: older},
	})
	runAs(t, w, clusterMember, func(w *world) {
		w.Start()
		if got := w.node.Status; got.NodeInfo.KubeletVersion != "v1" || !slices.Equal(got.DeclaredFeatures, older) {
			t.Errorf("on trial, version %q declares %v", got.NodeInfo.KubeletVersion, got.DeclaredFeatures)
		}
		w.set(func() {
			n := w.node.DeepCopy()
			delete(n.Annotations, liveness.UpgradeAnnotation)
			w.store(n)
		})
		w.wake()
		w.Advance(time.Second)
		if got := w.node.Status.DeclaredFeatures; !slices.Equal(got, features.With()) {
			t.Errorf("after the trial, the node declares %v", got)
		}
	})
}

func TestANewMTUAppliesToNewPods(t *testing.T) {
	run(t, func(w *world) {
		w.Start()
		if got := w.runtime.Network().MTU; got != 0 {
			t.Errorf("MTU %d, want 0", got)
		}
		w.written()
		w.Tell(netproxy.PodMTU{Bytes: 1450})
		if got := w.runtime.Network().MTU; got != 1450 {
			t.Errorf("MTU %d, want 1450", got)
		}
		if got := w.written(); len(got) > 0 {
			t.Errorf("writes after the MTU changed: %v, want none", got)
		}
	})
}

func TestThePodNetworkModeIsANodeLabel(t *testing.T) {
	run(t, func(w *world) {
		w.Start()
		if got := w.node.Labels[api.PodNetworkLabel]; got != api.PodNetworkDirect {
			t.Errorf("label %q before it is found out", got)
		}
		w.Tell(netproxy.PodNetwork{Way: api.PodNetworkTunnel})
		if got := w.node.Labels[api.PodNetworkLabel]; got != api.PodNetworkTunnel {
			t.Errorf("label %q", got)
		}
		w.Crash()
		w.Advance(time.Minute)
		if got := w.node.Labels[api.PodNetworkLabel]; got != api.PodNetworkTunnel {
			t.Errorf("label %q after a restart", got)
		}
		w.set(func() {
			n := w.node.DeepCopy()
			delete(n.Labels, api.PodNetworkLabel)
			w.store(n)
		})
		w.wake()
		w.Advance(time.Minute)
		if got := w.node.Labels[api.PodNetworkLabel]; got != api.PodNetworkDirect {
			t.Errorf("label %q after it was removed by hand", got)
		}
	})
}

func TestAFirewallThatKeepsPodsOutIsAnEvent(t *testing.T) {
	run(t, func(w *world) {
		w.Start()
		w.Tell(netproxy.Barred{By: []netproxy.Barrier{{Firewall: "one", Why: "it is owned", Remedy: "ask"}}})
		w.Advance(time.Minute)
		if !slices.Equal(w.events, []string{"NodeReady v1/Node", "FirewallKeepsPodsOut v1/Node"}) {
			t.Errorf("events %v", w.events)
		}
	})
}

func TestAWarningSurvivesARejectedCommit(t *testing.T) {
	run(t, func(w *world) {
		w.Start()
		w.set(func() { w.refuse = errors.New("no room") })
		barred := netproxy.Barred{By: []netproxy.Barrier{{Firewall: "one", Why: "it is owned", Remedy: "ask"}}}
		w.Tell(barred)
		w.Tell(barred)
		w.Advance(3 * time.Second)
		w.set(func() { w.refuse = nil })
		w.Advance(time.Minute)
		if !slices.Equal(w.events, []string{"NodeReady v1/Node", "FirewallKeepsPodsOut v1/Node"}) {
			t.Errorf("events %v", w.events)
		}
	})
}

// The allocatable resources exclude the eviction thresholds: 100 MiB of memory and 10% of the disk.
func TestANodeRegisters(t *testing.T) {
	run(t, func(w *world) {
		w.Start()
		if got := w.written(); !slices.Equal(got, []string{"create", "status False", "status True"}) && !slices.Equal(got, []string{"create", "status True"}) {
			t.Errorf("writes %v", got)
		}
		if !slices.Equal(w.events, []string{"NodeReady v1/Node"}) {
			t.Errorf("events %v", w.events)
		}
		if !slices.Equal(w.sources, []corev1.EventSource{{Component: "kubelet", Host: "n1"}}) {
			t.Errorf("events come from %v", w.sources)
		}
		n := w.node
		for k, v := range map[string]string{
			corev1.LabelHostname: "n1", corev1.LabelOSStable: "linux", corev1.LabelArchStable: "arm64", "zone": "a",
			"beta.kubernetes.io/os": "linux", "beta.kubernetes.io/arch": "arm64",
		} {
			if n.Labels[k] != v {
				t.Errorf("label %s is %q, want %q", k, n.Labels[k], v)
			}
		}
		s := n.Status
		if s.Capacity.Cpu().Value() != 4 || s.Capacity.Pods().Value() != 50 || s.Capacity.Memory().Value() != 4<<30 ||
			s.Allocatable.Memory().Value() != 4<<30-100<<20 || s.Allocatable.StorageEphemeral().Value() != 90<<30 {
			t.Errorf("capacity %v, allocatable %v", s.Capacity, s.Allocatable)
		}
		if len(s.Addresses) != 2 || s.Addresses[0] != (corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: "192.0.2.1"}) {
			t.Errorf("addresses %v", s.Addresses)
		}
		if i := s.NodeInfo; i.ContainerRuntimeVersion != "fake://1" || i.KubeletVersion != "v1" || i.KernelVersion != "6.1" || i.BootID != "b" || i.MachineID != "m" {
			t.Errorf("info %+v", i)
		}
		var reasons []string
		for _, c := range s.Conditions {
			reasons = append(reasons, c.Reason)
		}
		if got, want := strings.Join(reasons, " "), "KubeletHasSufficientMemory KubeletHasNoDiskPressure KubeletHasSufficientPID KubeletReady"; got != want {
			t.Errorf("reasons %q, want %q", got, want)
		}
		if len(n.Spec.Taints) != 1 {
			t.Errorf("taints %v, want 1", n.Spec.Taints)
		}
		if w.runtime.Calls("Configure") != 1 {
			t.Errorf("configured %d times, want 1", w.runtime.Calls("Configure"))
		}
	})
}

// An unchanged status is written only every five minutes. DiskPressure (Conditions[1]) begins below 10 GiB free, and
// ends at 12 GiB.
func TestAnUnchangedStatusIsNotWritten(t *testing.T) {
	run(t, func(w *world) {
		w.Start()
		w.written()
		w.set(func() { w.facts.MemoryFree -= 1 << 20 })
		w.Advance(4*time.Minute + 50*time.Second)
		if got := w.written(); len(got) > 0 {
			t.Errorf("writes %v, want none", got)
		}
		w.Advance(time.Minute)
		if got := w.written(); len(got) != 1 {
			t.Errorf("heartbeats %v, want one", got)
		}
		w.set(func() { w.facts.StorageFree = 1 << 30 })
		w.Advance(6 * time.Second)
		if got := w.written(); len(got) != 1 || w.node.Status.Conditions[1].Reason != "KubeletHasDiskPressure" {
			t.Errorf("writes %v, conditions %+v", got, w.node.Status.Conditions)
		}
		for _, free := range []struct { // of 100 GiB; barely enough space does not clear the condition
			gib  int64
			want string
		}{{11, "True"}, {12, "False"}, {11, "False"}} {
			w.set(func() { w.facts.StorageFree = free.gib << 30 })
			w.Advance(6 * time.Second)
			if got := string(w.node.Status.Conditions[1].Status); got != free.want {
				t.Errorf("with %d GiB free: pressure %s", free.gib, got)
			}
		}
		if want := []string{"NodeReady v1/Node", "NodeHasDiskPressure v1/Node", "NodeHasNoDiskPressure v1/Node"}; !slices.Equal(w.events, want) {
			t.Errorf("events %v, want %v", w.events, want)
		}
	})
}

func TestFewFreeInodesCauseDiskPressure(t *testing.T) {
	run(t, func(w *world) {
		w.Start()
		for _, c := range []struct {
			free int64
			want string
		}{{50, "False"}, {49, "True"}, {59, "True"}, {60, "False"}} {
			w.set(func() { w.facts.Inodes, w.facts.InodesFree = 1000, c.free })
			w.Advance(time.Minute)
			if got := string(w.node.Status.Conditions[1].Status); got != c.want {
				t.Errorf("with %d of 1000 inodes free: pressure %s, want %s", c.free, got, c.want)
			}
		}
	})
}

func TestARuntimeOutageMakesTheNodeNotReady(t *testing.T) {
	run(t, func(w *world) {
		w.Start()
		w.written()
		w.runtime.Disconnect()
		w.Advance(6 * time.Second)
		if got, want := w.written(), []string{"status False"}; !slices.Equal(got, want) {
			t.Errorf("writes %v, want %v", got, want)
		}
		// Conditions[3] is Ready, after the three pressure conditions.
		if c := w.node.Status.Conditions[3]; c.Reason != "KubeletNotReady" || !strings.HasPrefix(c.Message, "container runtime is down: ") {
			t.Errorf("got %+v, want NotReady because the runtime is down", c)
		}
		w.runtime.Reconnect()
		w.Advance(0) // noticed immediately
		if ready(w.node) != "True" || w.runtime.Calls("Configure") != 2 {
			t.Errorf("Ready is %s, configured %d times", ready(w.node), w.runtime.Calls("Configure"))
		}
		if !slices.Equal(w.events, []string{"NodeReady v1/Node", "NodeNotReady v1/Node", "NodeReady v1/Node"}) {
			t.Errorf("events %v", w.events)
		}
	})
}

func TestTheNetworkCannotBeConfigured(t *testing.T) {
	run(t, func(w *world) {
		w.runtime.Inject(fake.Fault{Method: "Configure", Err: errors.New("no such device")})
		w.Start()
		if c := w.node.Status.Conditions[3]; c.Status != corev1.ConditionFalse || c.Message != "container runtime network not ready: no such device" {
			t.Errorf("got %+v, want NotReady with the network's error", c)
		}
		w.Advance(6 * time.Second)
		if ready(w.node) != "True" {
			t.Errorf("Ready is %s, want True", ready(w.node))
		}
	})
}

func TestExternalChangesOfTheNode(t *testing.T) {
	run(t, func(w *world) {
		w.Start()
		w.written()
		n := w.node.DeepCopy()
		delete(n.Labels, corev1.LabelArchStable)
		delete(n.Labels, "beta.kubernetes.io/arch") // as an older release wrote it
		n.Labels["theirs"] = "yes"
		n.Spec.Unschedulable = true
		dedicated := corev1.Taint{Key: "dedicated", Effect: corev1.TaintEffectNoSchedule}
		wantTaints := append(slices.Clone(n.Spec.Taints), dedicated)
		n.Spec.Taints = append(n.Spec.Taints, dedicated, corev1.Taint{Key: corev1.TaintNodeOutOfService, Effect: corev1.TaintEffectNoExecute})
		w.store(n)
		w.wake()
		w.Advance(0)
		if w.node.Labels[corev1.LabelArchStable] != "arm64" || w.node.Labels["beta.kubernetes.io/arch"] != "arm64" || w.node.Labels["theirs"] != "yes" || !w.node.Spec.Unschedulable {
			t.Errorf("got %+v, want the standard labels restored and other changes kept", w.node)
		}
		w.node = nil // the Node is deleted
		w.wake()
		w.Advance(0)
		if w.node == nil || ready(w.node) != "True" {
			t.Fatalf("got %+v, want a Ready Node", w.node)
		}
		if w.node.Labels["theirs"] != "yes" || !w.node.Spec.Unschedulable || !slices.Equal(w.node.Spec.Taints, wantTaints) {
			t.Errorf("got the labels %v and the spec %+v, want those of the deleted Node, with the taints %v", w.node.Labels, w.node.Spec, wantTaints)
		}
	})
}

func TestAStatusReportKeepsAConcurrentChange(t *testing.T) {
	run(t, func(w *world) {
		w.Start()
		w.set(func() {
			w.events = nil
			w.facts.MemoryFree = 1
			w.beforeStatus = func(n *corev1.Node) {
				n.Status.Capacity["example.com/dongle"] = resource.MustParse("4")
				n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: "KernelDeadlock", Status: corev1.ConditionFalse})
			}
		})
		w.Advance(6 * time.Second)
		s := w.current().Status
		if s.Conditions[0].Status != corev1.ConditionTrue || len(s.Conditions) != 5 || s.Allocatable.Name("example.com/dongle", "").Value() != 4 {
			t.Errorf("got the status %+v, want memory pressure, and the other writer's condition and resource", s)
		}
		w.set(func() {
			if len(w.events) != 1 {
				t.Errorf("got the events %q, want one for the memory pressure", w.events)
			}
		})
	})
}

func TestARejectedWriteIsRetried(t *testing.T) {
	run(t, func(w *world) {
		w.set(func() { w.refuse = errors.New("no room") })
		w.Start()
		w.Advance(10 * time.Second)
		if w.node != nil {
			t.Fatal("the Node was stored although writes are rejected")
		}
		w.set(func() { w.refuse = nil })
		w.Advance(6 * time.Second)
		if w.node == nil || ready(w.node) != "True" {
			t.Errorf("got %+v, want a Ready Node", w.node)
		}
	})
}

func TestARestartWritesNothingTwice(t *testing.T) {
	run(t, func(w *world) {
		w.Start()
		w.written()
		w.Crash()
		w.Crash()
		for _, s := range w.written() {
			if s == "create" {
				t.Error("created again")
			}
		}
		if ready(w.node) != "True" {
			t.Errorf("Ready is %s, want True", ready(w.node))
		}
		w.Tell(&command.Synced{})
		w.Tell(&command.Committed{ID: "of another"})
		w.Tell(container.Event{Kind: container.Gap})
	})
}

func TestUnreadableHostFactsMakeTheNodeNotReady(t *testing.T) {
	run(t, func(w *world) {
		w.Start()
		capacity := w.node.Status.Capacity
		w.set(func() { w.factsErr = errors.New("no such disk") })
		w.Advance(time.Minute) // more checks than the actor has restarts
		i := slices.IndexFunc(w.node.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == corev1.NodeReady })
		if c := w.node.Status.Conditions[i]; c.Status != corev1.ConditionFalse || !strings.Contains(c.Message, "no such disk") {
			t.Errorf("condition %+v", c)
		}
		if got := w.node.Status.Capacity; !got.Memory().Equal(*capacity.Memory()) || got.Memory().IsZero() {
			t.Errorf("capacity %v, want the last known %v", got, capacity)
		}
		w.set(func() { w.factsErr = nil })
		w.Advance(6 * time.Second)
		if ready(w.node) != "True" {
			t.Errorf("conditions %+v", w.node.Status.Conditions)
		}
	})
}

func TestTheNodeListsItsLargestImages(t *testing.T) {
	run(t, func(w *world) {
		for i := range 60 {
			name := fmt.Sprint("example.com/i:", i)
			w.runtime.Offer(name, fake.Offer{Size: int64(i+1) << 20})
			if _, err := w.runtime.Pull(t.Context(), name, container.Auth{}, &container.Progress{}); err != nil {
				t.Fatal(err)
			}
		}
		w.Start()
		if all := w.node.Status.Images; len(all) != 50 || all[0].Names[0] != "example.com/i:59" || all[0].SizeBytes != 60<<20 {
			t.Fatalf("got %v, want the 50 largest images, largest first", all)
		}
		if err := w.runtime.RemoveImage(t.Context(), "example.com/i:59"); err != nil {
			t.Fatal(err)
		}
		w.Advance(10 * time.Second)
		if first := w.node.Status.Images[0]; first.Names[0] != "example.com/i:58" {
			t.Errorf("after the largest was removed: %v", first)
		}
	})
}

func TestAShutdownMakesTheNodeNotReady(t *testing.T) {
	run(t, func(w *world) {
		w.Start()
		w.Tell(shutdown.Request{})
		if c := w.current().Status.Conditions[3]; c.Status != corev1.ConditionFalse || c.Message != "node is shutting down" {
			t.Errorf("got %+v, want NotReady because of the shutdown", c)
		}
	})
}

// A request with a Grace comes from "troupe down".
func TestAPlannedStopIsAConditionUntilTheNextStart(t *testing.T) {
	run(t, func(w *world) {
		expect := func(want nodecondition.StopStage) {
			t.Helper()
			if n := w.current(); nodecondition.StopStageOf(n) != want || !nodecondition.IsReady(n) {
				t.Errorf("got the conditions %+v, want a Ready node in the stage %q", n.Status.Conditions, want)
			}
		}
		w.Start()
		w.Tell(shutdown.Request{Grace: time.Second})
		expect(nodecondition.StoppingPods)
		w.Tell(shutdown.Request{Grace: time.Second, Finished: true})
		expect(nodecondition.PodsStopped)
		w.Crash()
		w.Advance(6 * time.Second)
		expect(nodecondition.NotStopping)
	})
}

func TestEachLastingFailureIsLoggedOnce(t *testing.T) {
	var log strings.Builder
	w := newWorld()
	w.editConfig = func(c *machine.Config) { c.Log = slog.New(slog.NewTextHandler(&log, nil)) }
	w.factsErr = errors.New("no such disk")
	w.reserved = func(context.Context) (api.Reserved, error) { return api.Reserved{}, errors.New("no procfs") }
	w.inspect = func(context.Context) host.Health { return host.Health{Blockers: []string{"no cgroups"}} }
	runAs(t, w, singleNode, func(w *world) {
		w.runtime.Disconnect()
		w.Advance(time.Minute)
	})
	for _, text := range []string{"no such disk", "no procfs", "no cgroups", "container runtime is not responding"} {
		if n := strings.Count(log.String(), text); n != 1 {
			t.Errorf("%q is logged %d times, want once:\n%s", text, n, &log)
		}
	}
}

// A client has advertised the dongles in the Node's status, and a device plugin offers the GPUs.
func TestTheNodeReportsExtendedResourcesAndItsKubeletPort(t *testing.T) {
	const dongle, gpu = "example.com/dongle", "example.com/gpu"
	w := newWorld()
	w.node = existingNode()
	w.node.Status.Capacity = corev1.ResourceList{dongle: resource.MustParse("4")}
	w.editConfig = func(c *machine.Config) {
		c.Devices = func() map[string]container.Offer { return map[string]container.Offer{gpu: {All: 2, Healthy: 1}} }
		c.KubeletPort = func() int32 { return 10250 }
	}
	runAs(t, w, clusterMember, func(w *world) {
		w.Start()
		s := w.current().Status
		for name, want := range map[corev1.ResourceName]string{dongle: "4 of 4", gpu: "1 of 2"} {
			if got := fmt.Sprint(new(s.Allocatable[name]), " of ", new(s.Capacity[name])); got != want {
				t.Errorf("%s: %s are allocatable, want %s", name, got, want)
			}
		}
		if got := s.DaemonEndpoints.KubeletEndpoint.Port; got != 10250 {
			t.Errorf("the kubelet port is %d, want 10250", got)
		}
	})
}
