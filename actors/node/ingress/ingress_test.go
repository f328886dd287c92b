package ingress

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/ingress"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// The actor configures this node's ingress proxy, a separate process. The tests compare its actions: "apply" sends the
// proxy an update (the whole table if reset), "stop" stops it, "status" annotates the Node, and "wait" sets a timer.
// To drain a terminating pod, "await" waits for its requests in flight here or on the listed nodes, and "reply" responds
// to its worker. "ports=2" stands for 80 and 443. The retry delay after a failure doubles from 50 ms. A port in use is
// checked again after 2 s, and a drain request expires after 2 s.

var (
	webMeta   = metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "u1", Labels: map[string]string{discoveryv1.LabelServiceName: "web"}}
	bothPorts = applied{result: ingress.Applied{Listening: []uint16{80, 443}}}
)

// applied is the proxy's response to "apply" or "stop".
type applied struct {
	result ingress.Applied
	err    error
}

// fixture runs the actor of node n1, which starts at the first call of expect. It is the actor's proxy and registry.
// Writes succeed immediately, and the proxy waits for respond.
type fixture struct {
	*actortest.Kit
	t         *testing.T
	deps      Deps
	responses chan applied
	exitProxy func()
	timers    []mailbox.Pending // at the last call of expect

	mu      sync.Mutex
	actions []string // since the last call of expect
}

// run calls body with a fixture that has the given Nodes and no Ingress.
func run(t *testing.T, nodes []api.Object, body func(*fixture)) {
	s := &fixture{t: t}
	actortest.Run(t, func() actor.Actor {
		registry := func() *actor.PID { return s.PID("registry") }
		return New(Config{Kernel: mailbox.Real(), Log: s.Log(), Node: "n1", Registry: registry, Deps: s.deps})()
	}, func(k *actortest.Kit) {
		s.Kit = k
		s.deps = Deps{Hub: journal.NewHub(journal.NewState(api.Decode)), Proxy: s, Peers: peers{s}}
		s.responses = make(chan applied)
		k.Play("worker", func(ctx actor.Context) { s.record("reply %+v", ctx.Message()) })
		k.Play("registry", func(ctx actor.Context) {
			m := ctx.Message().(*command.Commit)
			s.record("status %s", m.Changes[0].Object.GetAnnotations()[ingressapi.NodeAnnotation])
			s.put(m.Changes[0].Object)
			ctx.Respond(&command.Committed{ID: m.ID, Results: []command.Result{{}}})
		})
		s.put(nodes...)
		body(s)
	})
}

func (s *fixture) record(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.actions = append(s.actions, fmt.Sprintf(format, args...))
}

func (s *fixture) Apply(ctx context.Context, u *table.Update) (ingress.Applied, error) {
	s.record("apply reset=%t ports=%d", u.Reset, len(u.Listeners))
	response := s.awaitResponse(ctx)
	return response.result, response.err
}

func (s *fixture) Stop(ctx context.Context) error {
	s.record("stop")
	return s.awaitResponse(ctx).err
}

func (s *fixture) awaitResponse(ctx context.Context) applied {
	select {
	case response := <-s.responses:
		return response
	case <-ctx.Done():
		return applied{err: ctx.Err()}
	}
}

func (s *fixture) respond(response applied) { s.responses <- response }

func (s *fixture) Drain(context.Context, netip.Addr) error {
	s.record("await here")
	return nil
}

func (s *fixture) Watch(lost func()) (stop func()) {
	s.exitProxy = lost
	return func() {}
}

type peers struct{ *fixture }

func (p peers) Drain(_ context.Context, nodes []string, _ types.UID, _ netip.Addr) error {
	p.record("await %v", nodes)
	return nil
}

func node(name, status string, taints ...corev1.Taint) *corev1.Node {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.NodeSpec{Taints: taints}}
	if status != "" {
		n.Annotations = map[string]string{ingressapi.NodeAnnotation: status}
	}
	return n
}

func (s *fixture) put(objects ...api.Object) {
	var changes []journal.Change
	for _, o := range objects {
		value, err := api.Encode(o)
		if err != nil {
			panic(err)
		}
		changes = append(changes, journal.Change{Key: api.KeyOf(o), Value: value, Index: api.Indexes(o)})
	}
	s.publish(changes...)
}

func (s *fixture) publish(changes ...journal.Change) {
	hub := s.deps.Hub
	next, err := hub.Snapshot().Apply(1, journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}, Base: hub.Seq(), Changes: changes})
	if err != nil {
		panic(err)
	}
	hub.Publish(next)
}

// putSite stores an Ingress with one pod behind it. terminating is the condition of that pod's endpoint.
func (s *fixture) putSite(terminating bool) {
	s.put(
		&corev1.Pod{ObjectMeta: webMeta, Spec: corev1.PodSpec{NodeName: "n1"}},
		&corev1.Service{ObjectMeta: webMeta, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80, Protocol: corev1.ProtocolTCP}}}},
		&discoveryv1.EndpointSlice{ObjectMeta: webMeta, Ports: []discoveryv1.EndpointPort{{Port: new(int32(80))}}, Endpoints: []discoveryv1.Endpoint{{
			Addresses: []string{"10.0.0.1"}, NodeName: new("n1"), Conditions: discoveryv1.EndpointConditions{Terminating: &terminating},
			TargetRef: &corev1.ObjectReference{Namespace: "default", Name: "web", UID: "u1"},
		}}},
		&networkingv1.Ingress{ObjectMeta: webMeta, Spec: networkingv1.IngressSpec{DefaultBackend: &networkingv1.IngressBackend{
			Service: &networkingv1.IngressServiceBackend{Name: "web", Port: networkingv1.ServiceBackendPort{Number: 80}},
		}}},
	)
}

// expect compares the new timers and the other actions since its last call with want.
func (s *fixture) expect(want string) {
	s.t.Helper()
	s.Advance(0)
	var timers []mailbox.Pending
	for _, a := range s.Actors() {
		timers = append(timers, a.Pending...)
	}
	var waits []string
	for _, timer := range timers {
		if !timer.Due.IsZero() && !slices.Contains(s.timers, timer) {
			waits = append(waits, "wait "+time.Until(timer.Due).String())
		}
	}
	s.timers = timers
	s.mu.Lock()
	defer s.mu.Unlock()
	if got := strings.Join(append(waits, s.actions...), ", "); got != want {
		s.t.Errorf("got %q, want %q", got, want)
	}
	s.actions = nil
}

func (s *fixture) drainPod(name string) {
	s.TellFrom("worker", ingress.Drain{Pod: api.Key{Resource: "pods", Namespace: "default", Name: name}, UID: "u1", Addr: netip.MustParseAddr("10.0.0.1")})
}

func TestTheProxyRunsOnlyWhileThereIsAnIngress(t *testing.T) {
	run(t, []api.Object{node("n1", "")}, func(s *fixture) {
		s.expect("stop") // that a previous agent may have left
		s.respond(applied{})
		s.expect("")
		s.drainPod("web")
		s.expect("reply {Done:true}")
		s.putSite(false)
		s.expect("apply reset=true ports=2")
		s.respond(bothPorts)
		s.expect(`status {"ports":[80,443]}`)
		s.publish(journal.Change{Key: api.Key{Resource: ingressapi.Ingresses, Namespace: "default", Name: "web"}})
		s.expect("stop")
		s.respond(applied{})
		s.expect("status ")
	})
}

func TestARestartedAgentKeepsItsStatus(t *testing.T) {
	run(t, []api.Object{node("n1", `{"ports":[80,443]}`)}, func(s *fixture) {
		s.putSite(false)
		s.expect("apply reset=true ports=2")
		s.respond(bothPorts)
		s.expect("")
	})
}

// The Node's last status names a conflict on port 80. The proxy leaves that port alone for a minute, so that the host
// process can start.
func TestAHostProcessKeepsItsPortAfterAReboot(t *testing.T) {
	run(t, []api.Object{node("n1", `{"ports":[443],"conflicts":{"80":"a host process"}}`)}, func(s *fixture) {
		s.putSite(false)
		s.expect("wait 1m0s, apply reset=true ports=1")
		s.respond(applied{result: ingress.Applied{Listening: []uint16{443}}})
		s.expect("")
		s.Advance(startupReserve)
		s.expect("apply reset=false ports=2")
	})
}

func TestFailuresAreReportedAndRetried(t *testing.T) {
	run(t, []api.Object{node("n1", "")}, func(s *fixture) {
		s.putSite(false)
		s.expect("apply reset=true ports=2")
		s.respond(applied{err: errors.New("no program")})
		s.expect(`wait 50ms, status {"error":"no program"}`)
		s.drainPod("web")
		s.expect("await here, reply {Done:true}") // a failing proxy does not delay pods
		s.Advance(retryMin)
		s.expect("apply reset=true ports=2")
		s.respond(applied{result: ingress.Applied{InUse: []uint16{80, 443}}})
		s.expect(`wait 2s, status {"conflicts":{"443":"a host process","80":"a host process"}}`)
		s.Advance(portCheck)
		s.expect("apply reset=false ports=2")
		s.respond(applied{err: ingress.ErrNeedsTable})
		s.expect("apply reset=true ports=2")
		s.respond(bothPorts)
		s.expect(`status {"ports":[80,443]}`)
		// This is the second failure. Only a minute without one resets the delay.
		s.exitProxy()
		s.expect("wait 100ms")
		s.Advance(2 * retryMin)
		s.expect("apply reset=true ports=2")
	})
}

func TestAHostPortTakesPrecedence(t *testing.T) {
	run(t, []api.Object{node("n1", "")}, func(s *fixture) { // the proxy does not have the port yet
		s.putSite(false)
		s.put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "edge", Name: "nginx"}, Spec: corev1.PodSpec{
			NodeName:   "n1",
			Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{HostPort: 443, Protocol: corev1.ProtocolTCP}}}},
		}})
		s.expect("apply reset=true ports=1")
		s.respond(applied{result: ingress.Applied{Listening: []uint16{80}}})
		s.expect(`status {"ports":[80],"conflicts":{"443":"the hostPort of pod edge/nginx"}}`)
	})
}

// Only n2 can have requests in flight: n3 serves no ports, and n4 is unreachable.
func TestADrainWaitsForTheTableAndThenForOtherNodes(t *testing.T) {
	const serving = `{"ports":[80,443]}`
	others := []api.Object{node("n2", serving), node("n3", ""), node("n4", serving, corev1.Taint{Key: corev1.TaintNodeUnreachable})}
	run(t, append(others, node("n1", serving)), func(s *fixture) {
		s.putSite(false)
		s.expect("apply reset=true ports=2")
		s.respond(bothPorts)
		s.expect("")
		s.drainPod("unrelated")
		s.expect("reply {Done:true}")
		s.drainPod("web")
		s.expect("wait 2s")
		s.Advance(ingress.DrainAttempt)
		s.expect("reply {Done:false}")
		s.drainPod("web")
		s.expect("wait 2s")
		s.putSite(true)
		s.expect("apply reset=false ports=2")
		s.respond(bothPorts)
		s.expect("await here, await [n2], reply {Done:true}")
	})

	run(t, append(others, node("n1", "")), func(s *fixture) {
		s.deps.Disabled = true
		s.expect("stop")
		s.respond(applied{})
		s.expect(`status {"disabled":true}`)
		s.drainPod("web")
		s.expect("await here, await [n2], reply {Done:true}")
	})
}

// The Service troupe-ingress claims the ports, even while the proxy is down. Its annotation yields ports as
// PORT=NAMESPACE. The rivals are in "edge", so the proxy gives up only 443.
func TestTheProxyKeepsItsPortsAgainstLaterObjects(t *testing.T) {
	own := node("n1", `{"ports":[80,443]}`)
	own.Status.Addresses = []corev1.NodeAddress{{Address: "192.0.2.1"}}
	run(t, []api.Object{own}, func(s *fixture) {
		rival := metav1.ObjectMeta{Namespace: "edge", Name: "nginx"}
		s.putSite(false)
		s.put(
			&corev1.Pod{ObjectMeta: rival, Spec: corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{HostPort: 443, Protocol: corev1.ProtocolTCP}}}}}},
			&corev1.Service{ObjectMeta: rival, Spec: corev1.ServiceSpec{ExternalIPs: []string{"192.0.2.1"}, Ports: []corev1.ServicePort{{Port: 80, Protocol: corev1.ProtocolTCP}}}},
		)
		s.expect("apply reset=true ports=2")
		claim := &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: "troupe-ingress", Labels: ingressnet.Labels()},
			Spec:       corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}, {Port: 443}}},
		}
		s.put(claim)
		s.respond(applied{err: errors.New("crashed")})
		s.expect(`wait 50ms, status {"error":"crashed"}`)
		s.Advance(retryMin)
		s.expect("apply reset=true ports=2")
		s.respond(bothPorts)
		s.expect(`status {"ports":[80,443]}`)
		claim.Annotations = map[string]string{ingressnet.YieldAnnotation: "80=other, 443=edge"}
		s.put(claim)
		s.expect("apply reset=false ports=1")
	})
}

func TestWithCNITheStatusHasTheHostsAddresses(t *testing.T) {
	run(t, []api.Object{node("n1", "")}, func(s *fixture) {
		scans := 0
		endScan := make(chan error)
		s.deps.HostAddresses = func() ([]netip.Addr, error) {
			scans++
			if err := <-endScan; err != nil {
				return nil, err
			}
			return []netip.Addr{netip.MustParseAddr("10.244.0.1")}, nil
		}
		s.expect("stop")
		s.respond(applied{})
		s.expect("")
		if scans > 0 {
			t.Error("the host is scanned without an Ingress")
		}
		s.putSite(false)
		s.expect("apply reset=true ports=2")
		s.respond(bothPorts)
		s.expect("") // the status waits for the first scan
		if scans != 1 {
			t.Errorf("%d scans are running, want 1", scans)
		}
		endScan <- nil
		s.expect(`wait 2s, status {"ports":[80,443],"addresses":["10.244.0.1"]}`)
		s.Advance(scanEvery)
		endScan <- errors.New("interrupted")
		s.expect("wait 2s") // the status keeps the addresses
	})
}
