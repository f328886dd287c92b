package ingress

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/netproxy/ingress"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// The actor configures this node's ingress proxy, a separate process. The tests call its state machine and compare the
// effects: "apply" sends the proxy an update (the whole table if reset), "stop" stops it, "status" annotates the Node,
// and "wait" sets a timer. To drain a terminating pod, "await" waits for its requests in flight here and on the listed
// nodes, and "reply" responds to its worker. "ports=2" stands for 80 and 443. The retry delay after a failure doubles
// from 50 ms. A port in use is checked again after 2 s, and a drain request expires after 2 s.

var (
	noon      = time.Date(2026, time.January, 1, 12, 0, 0, 0, time.UTC)
	requester = actor.NewPID("", "worker")
	webMeta   = metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "u1", Labels: map[string]string{discoveryv1.LabelServiceName: "web"}}
	bothPorts = applied{result: ingress.Applied{Listening: []uint16{80, 443}}}
)

// fixture is the state of node n1 with the objects that it sees. Its writes succeed immediately.
type fixture struct {
	*state
	t       *testing.T
	objects map[api.Key]api.Object
}

// newFixture returns a fixture without Ingresses. disabled turns the ingress off on n1.
func newFixture(t *testing.T, disabled bool, nodes ...*corev1.Node) *fixture {
	s := &fixture{t: t, objects: map[api.Key]api.Object{}}
	for _, n := range nodes {
		s.objects[api.KeyOf(n)] = n
	}
	s.state = newState("n1", disabled, table.Settings{}, func(key api.Key) api.Object { return s.objects[key] }, func() []*corev1.Node { return nodes })
	return s
}

func node(name, status string, taints ...corev1.Taint) *corev1.Node {
	return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{ingressapi.NodeAnnotation: status}}, Spec: corev1.NodeSpec{Taints: taints}}
}

func (s *fixture) put(objects ...api.Object) {
	for _, o := range objects {
		s.objects[api.KeyOf(o)] = o
		s.plan.See(api.KeyOf(o), o)
	}
}

// putSite stores an Ingress with one pod behind it. terminating is the condition of that pod's endpoint.
func (s *fixture) putSite(terminating bool) {
	s.put(
		&corev1.Pod{ObjectMeta: webMeta},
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

// expect compares the effects of a message, and those that follow it, with want.
func (s *fixture) expect(effects []effect, want string) {
	s.t.Helper()
	var got []string
	for _, e := range append(effects, s.next()...) {
		switch e := e.(type) {
		case applyUpdate:
			got = append(got, fmt.Sprintf("apply reset=%t ports=%d", e.update.Reset, len(e.update.Listeners)))
		case stopProxy:
			got = append(got, "stop")
		case commit:
			s.objects[e.change.Key] = e.change.Object
			s.reported([]command.Result{{}}, nil)
			got = append(got, "status "+e.change.Object.GetAnnotations()[ingressapi.NodeAnnotation])
		case awaitRequests:
			got = append(got, fmt.Sprint("await ", e.nodes))
		case send:
			got = append(got, fmt.Sprintf("reply %+v", e.message))
		case wait:
			got = append(got, "wait "+e.delay.String())
		}
	}
	if strings.Join(got, ", ") != want {
		s.t.Fatalf("got %q, want %q", strings.Join(got, ", "), want)
	}
}

func (s *fixture) timerFires() []effect {
	s.retryApply(retryApply{s.proxy.timer})
	return nil
}

func (s *fixture) drainPod(name string) []effect {
	return s.drain(ingress.Drain{Pod: api.Key{Resource: "pods", Namespace: "default", Name: name}, UID: "u1", Addr: netip.MustParseAddr("10.0.0.1")}, requester)
}

func TestTheProxyRunsOnlyWhileThereIsAnIngress(t *testing.T) {
	s := newFixture(t, false, node("n1", ""))
	s.expect(nil, "stop") // that a previous agent may have left
	s.expect(s.applied(applied{}, noon), "")
	s.expect(s.drainPod("web"), "reply {Done:true}")
	s.putSite(false)
	s.expect(nil, "apply reset=true ports=2")
	s.expect(s.applied(bothPorts, noon), `status {"ports":[80,443]}`)
	s.plan.See(api.Key{Resource: ingressapi.Ingresses, Namespace: "default", Name: "web"}, nil)
	s.expect(nil, "stop")
	s.expect(s.applied(applied{}, noon), "status ")
}

func TestARestartedAgentKeepsItsStatus(t *testing.T) {
	s := newFixture(t, false, node("n1", `{"ports":[80,443]}`))
	s.putSite(false)
	s.expect(nil, "apply reset=true ports=2")
	s.expect(s.applied(bothPorts, noon), "")
}

// The Node's last status names a conflict on port 80. The proxy leaves that port alone for a minute, so that the host
// process can start. Clearing reserved simulates the end of that time.
func TestAHostProcessKeepsItsPortAfterAReboot(t *testing.T) {
	s := newFixture(t, false, node("n1", `{"ports":[443],"conflicts":{"80":"a host process"}}`))
	s.putSite(false)
	s.expect(nil, "apply reset=true ports=1")
	s.expect(s.applied(applied{result: ingress.Applied{Listening: []uint16{443}}}, noon), "")
	s.proxy.reserved = nil
	s.expect(nil, "apply reset=false ports=2")
}

func TestFailuresAreReportedAndRetried(t *testing.T) {
	s := newFixture(t, false, node("n1", ""))
	s.putSite(false)
	s.expect(nil, "apply reset=true ports=2")
	s.expect(s.applied(applied{err: errors.New("no program")}, noon), `wait 50ms, status {"error":"no program"}`)
	s.expect(s.drainPod("web"), "wait 2s, await []") // a failing proxy does not delay pods
	s.expect(s.timerFires(), "apply reset=true ports=2")
	s.expect(s.applied(applied{result: ingress.Applied{InUse: []uint16{80, 443}}}, noon), `wait 2s, status {"conflicts":{"443":"a host process","80":"a host process"}}`)
	s.expect(s.timerFires(), "apply reset=false ports=2")
	s.expect(s.applied(applied{err: ingress.ErrNeedsTable}, noon), "apply reset=true ports=2")
	s.expect(s.applied(bothPorts, noon), `status {"ports":[80,443]}`)
	// This is the second failure. Only a minute without one resets the delay.
	s.expect(s.proxyLost(noon), "wait 100ms")
	s.expect(s.timerFires(), "apply reset=true ports=2")
}

func TestAHostPortTakesPrecedence(t *testing.T) {
	s := newFixture(t, false, node("n1", "")) // the proxy does not have the port yet
	s.putSite(false)
	s.put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "edge", Name: "nginx"}, Spec: corev1.PodSpec{
		Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{HostPort: 443, Protocol: corev1.ProtocolTCP}}}},
	}})
	s.expect(nil, "apply reset=true ports=1")
	s.expect(s.applied(applied{result: ingress.Applied{Listening: []uint16{80}}}, noon), `status {"ports":[80],"conflicts":{"443":"the hostPort of pod edge/nginx"}}`)
}

// Only n2 can have requests in flight: n3 serves no ports, and n4 is unreachable.
func TestADrainWaitsForTheTableAndThenForOtherNodes(t *testing.T) {
	const serving = `{"ports":[80,443]}`
	others := []*corev1.Node{node("n2", serving), node("n3", ""), node("n4", serving, corev1.Taint{Key: corev1.TaintNodeUnreachable})}
	s := newFixture(t, false, append(others, node("n1", serving))...)
	s.putSite(false)
	s.expect(nil, "apply reset=true ports=2")
	s.expect(s.applied(bothPorts, noon), "")
	s.expect(s.drainPod("unrelated"), "reply {Done:true}")
	s.expect(s.drainPod("web"), "wait 2s")
	s.expect(s.drainExpired(s.drains.lastID), "reply {Done:false}")
	s.expect(s.drainPod("web"), "wait 2s")
	s.putSite(true)
	s.expect(nil, "apply reset=false ports=2")
	s.expect(s.applied(bothPorts, noon), "await [n2]")

	off := newFixture(t, true, append(others, node("n1", ""))...)
	off.expect(nil, "stop")
	off.expect(off.applied(applied{}, noon), `status {"disabled":true}`)
	off.expect(off.drainPod("web"), "wait 2s, await [n2]")
}

// The Service troupe-ingress claims the ports, even while the proxy is down. Its annotation yields ports as
// PORT=NAMESPACE. The rivals are in "edge", so the proxy gives up only 443.
func TestTheProxyKeepsItsPortsAgainstLaterObjects(t *testing.T) {
	own := node("n1", `{"ports":[80,443]}`)
	own.Status.Addresses = []corev1.NodeAddress{{Address: "192.0.2.1"}}
	s, rival := newFixture(t, false, own), metav1.ObjectMeta{Namespace: "edge", Name: "nginx"}
	s.putSite(false)
	s.put(
		&corev1.Pod{ObjectMeta: rival, Spec: corev1.PodSpec{Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{HostPort: 443, Protocol: corev1.ProtocolTCP}}}}}},
		&corev1.Service{ObjectMeta: rival, Spec: corev1.ServiceSpec{ExternalIPs: []string{"192.0.2.1"}, Ports: []corev1.ServicePort{{Port: 80, Protocol: corev1.ProtocolTCP}}}},
	)
	s.expect(nil, "apply reset=true ports=2")
	claim := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: "troupe-ingress", Labels: ingressnet.Labels()},
		Spec:       corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}, {Port: 443}}},
	}
	s.put(claim)
	s.expect(s.applied(applied{err: errors.New("crashed")}, noon), `wait 50ms, status {"error":"crashed"}`)
	s.expect(s.timerFires(), "apply reset=true ports=2")
	s.expect(s.applied(bothPorts, noon), `status {"ports":[80,443]}`)
	claim.Annotations = map[string]string{ingressnet.YieldAnnotation: "80=other, 443=edge"}
	s.expect(nil, "apply reset=false ports=1")
}

func TestWithCNITheStatusHasTheHostsAddresses(t *testing.T) {
	s := newFixture(t, false, node("n1", ""))
	if s.host.watched = true; len(s.scan()) > 0 {
		t.Error("the host is scanned without an Ingress")
	}
	s.putSite(false)
	s.applied(bothPorts, noon)
	if first, second := s.scan(), s.scan(); len(first) != 1 || len(second) > 0 || len(s.writeStatus()) > 0 {
		t.Errorf("the scans are %v and %v, or the status does not wait for the first", first, second)
	}
	s.scanned(scanned{addresses: []netip.Addr{netip.MustParseAddr("10.244.0.1")}})
	s.scanned(scanned{err: errors.New("interrupted")})
	written := s.writeStatus()[0].(commit).change.Object.(*corev1.Node)
	if got, want := fmt.Sprint(ingressapi.NodeStatusOf(written).Addresses), "[10.244.0.1]"; got != want {
		t.Errorf("the status has the addresses %q, want %q", got, want)
	}
}
