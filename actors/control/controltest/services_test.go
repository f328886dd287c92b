package controltest_test

//lint:file-ignore SA1019 Endpoints are deprecated, but Kubernetes clients still use them

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/control/services"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/strategy"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Endpoints are written as "IP PORTNAME:PORT/PROTOCOL", and Events as "REASON×COUNT". Without an address pool, the
// built-in load balancer publishes the nodes' own addresses, so LoadBalancer Services compete for their ports.
// w.Fail makes an actor panic and restart.
//
// w.Journal.Hub() is the cluster state, whose Seq increases by one for each written object. An Event remains after its
// conflict has ended, and a second one is added when the port passes to a different Service.

const sliceResource = "endpointslices.discovery.k8s.io"

func defaultKey(resource, name string) api.Key {
	return api.Key{Resource: resource, Namespace: "default", Name: name}
}

// service returns a Service on port 80 that selects app=name.
func service(name string, changes ...func(*corev1.ServiceSpec)) *corev1.Service {
	s := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, Labels: map[string]string{"tier": "front"}},
		Spec:       corev1.ServiceSpec{Selector: map[string]string{"app": name}, Ports: []corev1.ServicePort{{Port: 80}}},
	}
	for _, f := range changes {
		f(&s.Spec)
	}
	return s
}

// runBackend stores a pod that runs and is ready at an address.
func runBackend(w *controltest.World, app, name, ip string, changes ...func(*corev1.Pod)) {
	w.T.Helper()
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, Labels: map[string]string{"app": app}},
		Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i", Ports: []corev1.ContainerPort{{Name: "web", ContainerPort: 8080}}}}},
	}
	for _, f := range changes {
		f(p)
	}
	made := w.Create(p).DeepCopyObject().(*corev1.Pod)
	made.Status.Phase, made.Status.PodIP, made.Status.PodIPs = corev1.PodRunning, ip, []corev1.PodIP{{IP: ip}}
	made.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	w.Must(command.Change{Op: command.Status, Key: defaultKey("pods", name), Object: made})
}

func setReady(w *controltest.World, name string, is corev1.ConditionStatus) {
	w.T.Helper()
	controltest.Update(w, defaultKey("pods", name), func(p *corev1.Pod) {
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: is}}
	})
}

// endpoints formats a Service's Endpoints, with unready addresses in parentheses.
func endpoints(w *controltest.World, name string) string {
	w.T.Helper()
	e, ok := w.Get(defaultKey("endpoints", name)).(*corev1.Endpoints)
	if !ok {
		return "none"
	}
	var all []string
	for _, s := range e.Subsets {
		var ports []string
		for _, p := range s.Ports {
			ports = append(ports, fmt.Sprintf("%s:%d/%s", p.Name, p.Port, p.Protocol))
		}
		for _, a := range s.Addresses {
			all = append(all, a.IP+" "+strings.Join(ports, ","))
		}
		for _, a := range s.NotReadyAddresses {
			all = append(all, "("+a.IP+" "+strings.Join(ports, ",")+")")
		}
	}
	slices.Sort(all)
	return strings.Join(all, "\n")
}

// sliceEndpoints formats the endpoints in a Service's EndpointSlices, with their conditions.
func sliceEndpoints(w *controltest.World, name string) string {
	w.T.Helper()
	var all []string
	for _, s := range slicesOf(w, name) {
		var ports []string
		for _, p := range s.Ports {
			ports = append(ports, fmt.Sprintf("%s:%d/%s", *p.Name, *p.Port, *p.Protocol))
		}
		for _, e := range s.Endpoints {
			line := e.Addresses[0] + " " + strings.Join(ports, ",")
			for word, is := range map[string]*bool{" ready": e.Conditions.Ready, " serving": e.Conditions.Serving, " terminating": e.Conditions.Terminating} {
				if ptr.Deref(is, false) {
					line += word
				}
			}
			words := strings.Split(line, " ")
			slices.Sort(words[2:])
			all = append(all, strings.Join(words, " "))
		}
	}
	slices.Sort(all)
	return strings.Join(all, "\n")
}

func slicesOf(w *controltest.World, name string) (all []*discoveryv1.EndpointSlice) {
	w.T.Helper()
	for _, s := range controltest.List[*discoveryv1.EndpointSlice](w, sliceResource, "default") {
		if s.Labels[discoveryv1.LabelServiceName] == name {
			all = append(all, s)
		}
	}
	return all
}

// expectEndpoints checks a Service's Endpoints and its EndpointSlices.
func expectEndpoints(w *controltest.World, name, wantEndpoints, wantSlices string) {
	w.T.Helper()
	if got := endpoints(w, name); got != wantEndpoints {
		w.T.Errorf("Endpoints of %s:\n%s\nwant:\n%s", name, got, wantEndpoints)
	}
	if got := sliceEndpoints(w, name); got != wantSlices {
		w.T.Errorf("slices of %s:\n%s\nwant:\n%s", name, got, wantSlices)
	}
}

func TestEndpointsFollowThePods(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(service("a"))
		expectEndpoints(w, "a", "", "")
		if all := slicesOf(w, "a"); len(all) != 1 {
			t.Errorf("%d slices of a service without endpoints, want 1", len(all))
		}
		runBackend(w, "a", "a1", "10.1.0.1")
		runBackend(w, "a", "a2", "10.1.0.2")
		runBackend(w, "other", "b1", "10.1.0.3")
		expectEndpoints(w, "a", "10.1.0.1 :80/TCP\n10.1.0.2 :80/TCP", "10.1.0.1 :80/TCP ready serving\n10.1.0.2 :80/TCP ready serving")

		setReady(w, "a1", corev1.ConditionFalse)
		expectEndpoints(w, "a", "(10.1.0.1 :80/TCP)\n10.1.0.2 :80/TCP", "10.1.0.1 :80/TCP\n10.1.0.2 :80/TCP ready serving")
		setReady(w, "a1", corev1.ConditionTrue)

		w.Delete(defaultKey("pods", "a2")) // terminating for 30s
		expectEndpoints(w, "a", "10.1.0.1 :80/TCP", "10.1.0.1 :80/TCP ready serving\n10.1.0.2 :80/TCP serving terminating")
		w.Must(command.Change{Op: command.Delete, Key: defaultKey("pods", "a2")})
		expectEndpoints(w, "a", "10.1.0.1 :80/TCP", "10.1.0.1 :80/TCP ready serving")

		controltest.Update(w, defaultKey("pods", "b1"), func(p *corev1.Pod) { p.Labels["app"] = "a" })
		controltest.Update(w, defaultKey("pods", "a1"), func(p *corev1.Pod) { p.Status.Phase = corev1.PodSucceeded })
		expectEndpoints(w, "a", "10.1.0.3 :80/TCP", "10.1.0.3 :80/TCP ready serving")

		controltest.Update(w, defaultKey("services", "a"), func(s *corev1.Service) { s.Spec.Ports[0].TargetPort = intstr.FromInt32(90) })
		expectEndpoints(w, "a", "10.1.0.3 :90/TCP", "10.1.0.3 :90/TCP ready serving")
		if all := slicesOf(w, "a"); len(all) != 1 {
			t.Errorf("%d slices after all that, want 1", len(all))
		}
		controltest.Update(w, defaultKey("services", "a"), func(s *corev1.Service) { s.Spec.Selector = map[string]string{"app": "nobody"} })
		expectEndpoints(w, "a", "", "")
	})
}

func TestEndpointFields(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", Labels: map[string]string{corev1.LabelTopologyZone: "z"}}})
		w.Create(service("a", func(s *corev1.ServiceSpec) { s.ClusterIP, s.ClusterIPs, s.Ports = "None", []string{"None"}, nil }))
		runBackend(w, "a", "a1", "10.1.0.1", func(p *corev1.Pod) { p.Spec.Hostname, p.Spec.Subdomain = "host", "a" })
		svc, pod := w.Get(defaultKey("services", "a")), w.Get(defaultKey("pods", "a1"))
		all := slicesOf(w, "a")
		if len(all) != 1 {
			t.Fatalf("%d slices, want 1", len(all))
		}
		owner := []metav1.OwnerReference{{APIVersion: "v1", Kind: "Service", Name: "a", UID: svc.GetUID(), Controller: ptr.To(true), BlockOwnerDeletion: ptr.To(true)}}
		ref := &corev1.ObjectReference{Kind: "Pod", Namespace: "default", Name: "a1", UID: pod.GetUID()}
		got := all[0]
		if !strings.HasPrefix(got.Name, "a-") || len(got.Name) < 4 || got.AddressType != discoveryv1.AddressTypeIPv4 || len(got.Ports) != 0 {
			t.Errorf("slice %+v", got)
		}
		labels := map[string]string{"tier": "front", "kubernetes.io/service-name": "a", "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io", "service.kubernetes.io/headless": ""}
		if d := cmp.Diff(labels, got.Labels); d != "" {
			t.Error(d)
		}
		if d := cmp.Diff(owner, got.OwnerReferences); d != "" {
			t.Error(d)
		}
		if d := cmp.Diff([]discoveryv1.Endpoint{{
			Addresses: []string{"10.1.0.1"}, Hostname: ptr.To("host"), NodeName: ptr.To("n1"), Zone: ptr.To("z"), TargetRef: ref,
			Conditions: discoveryv1.EndpointConditions{Ready: ptr.To(true), Serving: ptr.To(true), Terminating: ptr.To(false)},
		}}, got.Endpoints); d != "" {
			t.Error(d)
		}
		e := w.Get(defaultKey("endpoints", "a")).(*corev1.Endpoints)
		labels = map[string]string{"tier": "front", "endpoints.kubernetes.io/managed-by": "endpoint-controller", "service.kubernetes.io/headless": ""}
		if d := cmp.Diff(labels, e.Labels); d != "" {
			t.Error(d)
		}
		if d := cmp.Diff([]corev1.EndpointSubset{{Addresses: []corev1.EndpointAddress{{IP: "10.1.0.1", Hostname: "host", NodeName: ptr.To("n1"), TargetRef: ref}}}}, e.Subsets); d != "" {
			t.Error(d)
		}
		controltest.Update(w, defaultKey("services", "a"), func(s *corev1.Service) { s.Labels = map[string]string{"tier": "back"} })
		if got := slicesOf(w, "a")[0].Labels["tier"] + w.Get(defaultKey("endpoints", "a")).GetLabels()["tier"]; got != "backback" {
			t.Errorf("a label that changed: %s, want backback", got)
		}
	})
}

func TestSeveralAndNamedPorts(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(service("a", func(s *corev1.ServiceSpec) {
			s.Ports = []corev1.ServicePort{{Name: "web", Port: 80, TargetPort: intstr.FromString("web")}, {Name: "dns", Port: 53, Protocol: corev1.ProtocolUDP, AppProtocol: ptr.To("dns")}}
		}))
		runBackend(w, "a", "a1", "10.1.0.1")
		runBackend(w, "a", "a2", "10.1.0.2", func(p *corev1.Pod) { p.Spec.Containers[0].Ports[0].ContainerPort = 9090 })
		runBackend(w, "a", "a3", "10.1.0.3", func(p *corev1.Pod) { p.Spec.Containers[0].Ports = nil })
		expectEndpoints(w, "a",
			"10.1.0.1 dns:53/UDP\n10.1.0.1 web:8080/TCP\n10.1.0.2 dns:53/UDP\n10.1.0.2 web:9090/TCP\n10.1.0.3 dns:53/UDP",
			"10.1.0.1 dns:53/UDP,web:8080/TCP ready serving\n10.1.0.2 dns:53/UDP,web:9090/TCP ready serving\n10.1.0.3 dns:53/UDP ready serving")
		if all := slicesOf(w, "a"); len(all) != 3 || *all[0].Ports[0].AppProtocol != "dns" {
			t.Errorf("%d slices", len(all))
		}
		if reasons := w.Reasons("default", "a"); len(reasons) != 0 {
			t.Errorf("some pods have the port: %v, want none", reasons)
		}
	})
}

func TestATargetPortThatNoContainerHas(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(service("good"))
		runBackend(w, "good", "g1", "10.1.0.9")
		w.Create(service("a", func(s *corev1.ServiceSpec) { s.Ports[0].TargetPort = intstr.FromString("nothing") }))
		runBackend(w, "a", "a1", "10.1.0.1")
		runBackend(w, "a", "a2", "10.1.0.2")
		setReady(w, "a1", corev1.ConditionFalse)
		w.Fail("control/controllers/services/default.a")
		w.Advance(time.Second)
		expectEndpoints(w, "a", "", "")
		expectEndpoints(w, "good", "10.1.0.9 :80/TCP", "10.1.0.9 :80/TCP ready serving")
		events := controltest.List[*corev1.Event](w, "events", "default")
		events = slices.DeleteFunc(events, func(e *corev1.Event) bool { return e.InvolvedObject.Kind != "Service" })
		for _, e := range events {
			if e.Reason != "TargetPortMissing" || e.Type != "Warning" || e.Count != 1 || !strings.Contains(e.Message, `port 80 has no endpoints: no container of its pods has a port named "nothing"; add that port name, or set targetPort to a number`) {
				t.Errorf("got %+v, want one TargetPortMissing warning with advice", e)
			}
		}
		if len(events) != 1 {
			t.Errorf("got %d events, want 1", len(events))
		}
	})
}

func TestPodsOfADeletedNodeLeaveEndpoints(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		for _, name := range []string{"n1", "n2"} {
			w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}})
		}
		w.Create(service("a"))
		runBackend(w, "a", "a1", "10.1.0.1")
		runBackend(w, "a", "a2", "10.2.0.1", func(p *corev1.Pod) { p.Spec.NodeName = "n2" })
		both := "10.1.0.1 :80/TCP ready serving\n10.2.0.1 :80/TCP ready serving"
		expectEndpoints(w, "a", "10.1.0.1 :80/TCP\n10.2.0.1 :80/TCP", both)
		w.Delete(api.Key{Resource: "nodes", Name: "n2"})
		expectEndpoints(w, "a", "10.1.0.1 :80/TCP", "10.1.0.1 :80/TCP ready serving")
		w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2"}})
		expectEndpoints(w, "a", "10.1.0.1 :80/TCP\n10.2.0.1 :80/TCP", both)
		w.Delete(api.Key{Resource: "nodes", Name: "n1"})
		w.Delete(api.Key{Resource: "nodes", Name: "n2"}) // the last node re-registers by itself
		expectEndpoints(w, "a", "10.1.0.1 :80/TCP\n10.2.0.1 :80/TCP", both)
	})
}

func TestAHeadlessServiceNeedsNoTargetPort(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(service("a", func(s *corev1.ServiceSpec) {
			s.ClusterIP, s.ClusterIPs, s.Ports[0].TargetPort = "None", []string{"None"}, intstr.FromString("nothing")
		}))
		runBackend(w, "a", "a1", "10.1.0.1")
		expectEndpoints(w, "a", "", "10.1.0.1  ready serving") // without ports
		controltest.Update(w, defaultKey("services", "a"), func(s *corev1.Service) { s.Spec.Ports[0].TargetPort = intstr.FromString("web") })
		expectEndpoints(w, "a", "10.1.0.1 :8080/TCP", "10.1.0.1 :8080/TCP ready serving")
	})
}

// The NoPods warning waits 10 s for pods to appear, skips a workload that is scaled to zero, and is recorded once.
func TestASelectorThatMatchesNothing(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(&corev1.ReplicationController{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "resting"},
			Spec: corev1.ReplicationControllerSpec{Replicas: ptr.To(int32(0)), Template: &corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": "resting"}},
				Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "i"}}},
			}},
		})
		for _, name := range []string{"early", "resting", "wrong"} {
			w.Create(service(name))
		}
		w.Advance(9 * time.Second)
		runBackend(w, "early", "e1", "10.1.0.1")
		expect := func(name string, events ...string) {
			t.Helper()
			if got := w.Reasons("default", name); !slices.Equal(got, events) {
				t.Errorf("events of %s: %v", name, got)
			}
		}
		expect("wrong")
		w.Advance(10 * time.Second)
		expect("early")
		expect("resting")
		expect("wrong", "NoPods×1")
		w.Fail("control/controllers/services/default.wrong")
		w.Advance(time.Minute)
		expect("wrong", "NoPods×1")
		for _, e := range controltest.List[*corev1.Event](w, "events", "default") {
			if e.Reason == "NoPods" && !strings.Contains(e.Message, "no pod has the labels app=wrong;") {
				t.Errorf("the Event %q does not name the selector", e.Message)
			}
		}
	})
}

func TestPublishNotReadyAddresses(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(service("a", func(s *corev1.ServiceSpec) { s.PublishNotReadyAddresses = true }))
		runBackend(w, "a", "a1", "10.1.0.1")
		setReady(w, "a1", corev1.ConditionFalse)
		expectEndpoints(w, "a", "10.1.0.1 :80/TCP", "10.1.0.1 :80/TCP ready")
		w.Delete(defaultKey("pods", "a1"))
		expectEndpoints(w, "a", "10.1.0.1 :80/TCP", "10.1.0.1 :80/TCP ready terminating")
	})
}

// A readiness change writes the Endpoints and one EndpointSlice in a single commit. A change that affects no
// endpoint writes nothing.
func TestReadinessChangeIsOneCommit(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(service("a"))
		w.Create(service("b"))
		runBackend(w, "a", "a1", "10.1.0.1")
		runBackend(w, "b", "b1", "10.1.0.2")
		before := w.Journal.Hub().Seq()
		setReady(w, "a1", corev1.ConditionFalse)
		w.Advance(time.Second)
		if n := w.Journal.Hub().Seq() - before; n != 3 { // the pod, the Endpoints, the slice
			t.Errorf("%d changes", n)
		}
		cursor := w.Journal.Hub().Subscribe(before, func() {}, "pods", "endpoints", sliceResource)
		defer cursor.Close()
		changes, _, err := cursor.Next(10)
		if err != nil || len(changes) != 3 || changes[1].Seq+1 != changes[2].Seq {
			t.Errorf("got %v, %v; want three changes, the last two consecutive", changes, err)
		}
		before = w.Journal.Hub().Seq()
		controltest.Update(w, defaultKey("pods", "a1"), func(p *corev1.Pod) { p.Annotations = map[string]string{"x": "y"} })
		for _, path := range []string{"a", "b"} {
			w.Fail("control/controllers/services/default." + path)
		}
		w.Fail("control/controllers/services")
		w.Advance(time.Second)
		if n := w.Journal.Hub().Seq() - before; n != 1 {
			t.Errorf("%d changes for an annotation and new actors, want 1", n)
		}
	})
}

// Each Service has its own actor. Route maps a change of an object to the Services that must reconcile.
func TestChangesAreRoutedToAffectedServices(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		route := services.Route(w.Journal.Hub())
		w.Create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "apart"}})
		elsewhere := service("a")
		elsewhere.Namespace = "apart"
		w.Create(elsewhere)
		w.Create(service("a"))
		w.Create(service("b"))
		w.Create(service("none", func(s *corev1.ServiceSpec) { s.Selector = nil }))
		w.Create(service("balanced", func(s *corev1.ServiceSpec) { s.Type = corev1.ServiceTypeLoadBalancer }))
		runBackend(w, "a", "p", "10.1.0.1")
		record := func(k api.Key) *journal.Record { r, _ := w.Journal.Hub().Get(k); return r }
		expectRouted := func(what string, was, is *journal.Record, want ...string) {
			t.Helper()
			var names []string
			for _, k := range route(journal.Changed{Old: was, New: is}) {
				names = append(names, k.Namespace+"/"+k.Name)
			}
			if d := cmp.Diff(want, names); d != "" {
				t.Errorf("%s: %s", what, d)
			}
		}
		p := record(defaultKey("pods", "p"))
		expectRouted("a new pod", nil, p, "default/a")
		expectRouted("a pod that is gone", p, nil, "default/a")
		expectRouted("a pod as it was", p, p)
		controltest.Update(w, defaultKey("pods", "p"), func(p *corev1.Pod) { p.Annotations = map[string]string{"x": "y"} })
		noted := record(defaultKey("pods", "p"))
		expectRouted("an annotation", p, noted)
		setReady(w, "p", corev1.ConditionFalse)
		unready := record(defaultKey("pods", "p"))
		expectRouted("readiness", noted, unready, "default/a")
		controltest.Update(w, defaultKey("pods", "p"), func(p *corev1.Pod) { p.Labels["app"] = "b" })
		expectRouted("a label", unready, record(defaultKey("pods", "p")), "default/a", "default/b")
		expectRouted("endpoints", nil, record(defaultKey("endpoints", "b")), "default/b")
		expectRouted("a slice", record(defaultKey(sliceResource, slicesOf(w, "b")[0].Name)), nil, "default/b")
		loadBalancer := record(defaultKey("services", "balanced"))
		expectRouted("a service as others see it", loadBalancer, loadBalancer)
		expectRouted("a load balancer beside none", loadBalancer, nil)
		w.Create(service("second", func(s *corev1.ServiceSpec) { s.Type = corev1.ServiceTypeLoadBalancer }))
		expectRouted("a load balancer beside another", loadBalancer, nil, "default/second")
		expectRouted("a load balancer beside an older one", record(defaultKey("services", "second")), nil, "default/balanced")
		w.Delete(defaultKey("services", "second"))
		w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}, Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.1"}}}})
		node := record(api.Key{Resource: "nodes", Name: "n1"})
		expectRouted("a new node", nil, node, "default/b") // whose pod is there
		nodeReady(w, "n1", corev1.ConditionTrue)
		expectRouted("a node that is ready", node, record(api.Key{Resource: "nodes", Name: "n1"}), "default/balanced")
	})
}

func nodeReady(w *controltest.World, name string, is corev1.ConditionStatus) {
	w.T.Helper()
	controltest.Update(w, api.Key{Resource: "nodes", Name: name}, func(n *corev1.Node) {
		n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: is}}
	})
}

func TestLoadBalancerHasTheAddressesOfReadyNodes(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		for name, addresses := range map[string][]corev1.NodeAddress{
			"n1": {{Type: corev1.NodeHostName, Address: "n1"}, {Type: corev1.NodeInternalIP, Address: "192.0.2.1"}},
			"n2": {{Type: corev1.NodeInternalIP, Address: "192.0.2.2"}, {Type: corev1.NodeExternalIP, Address: "198.51.100.2"}, {Type: corev1.NodeExternalIP, Address: "2001:db8::2"}},
			"n3": {{Type: corev1.NodeInternalIP, Address: "192.0.2.3"}},
		} {
			w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}})
			controltest.Update(w, api.Key{Resource: "nodes", Name: name}, func(n *corev1.Node) { n.Status.Addresses = addresses })
			nodeReady(w, name, corev1.ConditionTrue)
		}
		controltest.Update(w, api.Key{Resource: "nodes", Name: "n3"}, func(n *corev1.Node) {
			n.Labels = map[string]string{corev1.LabelNodeExcludeBalancers: ""}
		})
		loadBalancer := func(s *corev1.ServiceSpec) { s.Type = corev1.ServiceTypeLoadBalancer }
		w.Create(service("a", loadBalancer))
		w.Create(service("b", loadBalancer, func(s *corev1.ServiceSpec) { s.LoadBalancerClass = ptr.To("example.org/x") }))
		w.Create(service("c"))
		ingress := func(name string) (all []string) {
			for _, i := range w.Get(defaultKey("services", name)).(*corev1.Service).Status.LoadBalancer.Ingress {
				all = append(all, i.IP)
			}
			return all
		}
		for name, want := range map[string][]string{"a": {"192.0.2.1", "198.51.100.2"}, "b": nil, "c": nil} {
			if d := cmp.Diff(want, ingress(name)); d != "" {
				t.Errorf("%s: %s", name, d)
			}
		}
		nodeReady(w, "n2", corev1.ConditionUnknown)
		if d := cmp.Diff([]string{"192.0.2.1"}, ingress("a")); d != "" {
			t.Error(d)
		}
		controltest.Update(w, defaultKey("services", "a"), func(s *corev1.Service) { s.Spec.Type = corev1.ServiceTypeClusterIP })
		if got := ingress("a"); got != nil {
			t.Errorf("no balancer any more: %v", got)
		}
	})
}

// addNodeAt stores a node that is ready at an address.
func addNodeAt(w *controltest.World, name, address string) {
	w.T.Helper()
	w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{api.AddressAnnotation: address + ":7420"}}})
	controltest.Update(w, api.Key{Resource: "nodes", Name: name}, func(n *corev1.Node) {
		n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: address}}
	})
	nodeReady(w, name, corev1.ConditionTrue)
}

func loadBalancer(s *corev1.ServiceSpec) { s.Type = corev1.ServiceTypeLoadBalancer }

// balancerIngress returns a LoadBalancer's addresses and Event reasons.
func balancerIngress(w *controltest.World, name string) string {
	w.T.Helper()
	var all []string
	for _, i := range w.Get(defaultKey("services", name)).(*corev1.Service).Status.LoadBalancer.Ingress {
		all = append(all, i.IP)
	}
	return strings.Join(append(all, w.Reasons("default", name)...), " ")
}

func expectBalancerIngress(w *controltest.World, when string, want map[string]string) {
	w.T.Helper()
	for name, want := range want {
		if got := balancerIngress(w, name); got != want {
			w.T.Errorf("%s: %s: %q, want %q", when, name, got, want)
		}
	}
}

// A Service keeps a port even against older Services. Age decides only among those that wait for it.
func TestLoadBalancerKeepsItsPort(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNodeAt(w, "n1", "192.0.2.1")
		for _, name := range []string{"oldest", "old", "new", "newest"} {
			w.Create(service(name))
			w.Advance(time.Second)
		}
		makeLoadBalancers := func(names ...string) {
			for _, name := range names {
				controltest.Update(w, defaultKey("services", name), func(s *corev1.Service) { loadBalancer(&s.Spec) })
			}
		}
		controltest.Update(w, defaultKey("services", "old"), func(s *corev1.Service) { s.Spec.Ports[0].Port = 81 })
		makeLoadBalancers("new", "newest", "oldest", "old")
		expectBalancerIngress(w, "the first to ask has it", map[string]string{
			"new": "192.0.2.1", "newest": "PortTaken×1", "oldest": "PortTaken×1", "old": "192.0.2.1",
		})
		controltest.Update(w, defaultKey("services", "old"), func(s *corev1.Service) { s.Spec.Ports[0].Port = 80 })
		expectBalancerIngress(w, "one that has another port", map[string]string{"new": "192.0.2.1", "old": "PortTaken×1"})
		w.Delete(defaultKey("services", "new"))
		expectBalancerIngress(w, "of those that wait the oldest gets it", map[string]string{
			"oldest": "192.0.2.1 PortTaken×1", "old": "PortTaken×1 PortTaken×1", "newest": "PortTaken×1 PortTaken×1",
		})
	})
}

// A node reserves its API port, here 7420, the next port for messages between agents, and UDP port 8472 for VXLAN. TCP
// port 8472 is free.
func TestServicesCannotUseAgentPorts(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNodeAt(w, "n1", "192.0.2.1")
		for name, port := range map[string]corev1.ServicePort{
			"agent": {Port: 7420}, "actors": {Port: 7421}, "tunnel": {Port: 8472, Protocol: corev1.ProtocolUDP}, "free": {Port: 8472},
		} {
			w.Create(service(name, loadBalancer, func(s *corev1.ServiceSpec) { s.Ports[0] = port }))
		}
		w.Create(service("external", func(s *corev1.ServiceSpec) { s.ExternalIPs, s.Ports[0].Port = []string{"192.0.2.1"}, 7420 }))
		expectBalancerIngress(w, "beside agents", map[string]string{
			"agent": "PortTaken×1", "actors": "PortTaken×1", "tunnel": "PortTaken×1", "free": "192.0.2.1", "external": "PortTaken×1",
		})
	})
}

// While no endpoint serves, a Service keeps its last addresses and thereby its port. It loses both when those nodes are
// excluded from load balancing.
func TestALocalLoadBalancerIsWhereItsEndpointsAre(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNodeAt(w, "n1", "192.0.2.1")
		addNodeAt(w, "n2", "192.0.2.2")
		local := func(s *corev1.ServiceSpec) {
			s.ExternalTrafficPolicy, s.HealthCheckNodePort = corev1.ServiceExternalTrafficPolicyLocal, 30000+int32(s.Selector["app"][0])
		}
		w.Create(service("a", loadBalancer, local))
		expectBalancerIngress(w, "without endpoints", map[string]string{"a": ""})
		runBackend(w, "a", "a1", "10.1.0.1")
		expectBalancerIngress(w, "with one", map[string]string{"a": "192.0.2.1"})
		runBackend(w, "a", "a2", "10.1.1.1", func(p *corev1.Pod) { p.Spec.NodeName = "n2" })
		expectBalancerIngress(w, "with two", map[string]string{"a": "192.0.2.1 192.0.2.2"})
		setReady(w, "a1", corev1.ConditionFalse)
		w.Delete(defaultKey("pods", "a2")) // terminating, but still serving
		expectBalancerIngress(w, "with a terminating endpoint", map[string]string{"a": "192.0.2.2"})
		setReady(w, "a2", corev1.ConditionFalse)
		w.Create(service("b", loadBalancer))
		expectBalancerIngress(w, "with none that serves, for a moment", map[string]string{"a": "192.0.2.2", "b": "PortTaken×1"})
		setReady(w, "a1", corev1.ConditionTrue)
		expectBalancerIngress(w, "with the first again", map[string]string{"a": "192.0.2.1", "b": "PortTaken×1"})
		setReady(w, "a1", corev1.ConditionFalse)
		controltest.Update(w, api.Key{Resource: "nodes", Name: "n1"}, func(n *corev1.Node) { n.Labels = map[string]string{corev1.LabelNodeExcludeBalancers: ""} })
		expectBalancerIngress(w, "on an excluded node", map[string]string{"a": "PortTaken×1", "b": "192.0.2.2 PortTaken×1"})
	})
}

func TestPortConflictDoesNotAffectOtherPorts(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNodeAt(w, "n1", "192.0.2.1")
		more := func(port int32) func(*corev1.ServiceSpec) {
			return func(s *corev1.ServiceSpec) {
				s.Ports = append(s.Ports, corev1.ServicePort{Name: "more", Port: port, Protocol: corev1.ProtocolTCP})
				s.Ports[0].Name = "first"
			}
		}
		w.Create(service("a", loadBalancer))
		w.Create(service("b", loadBalancer, func(s *corev1.ServiceSpec) { s.Ports[0].Port = 443 }))
		w.Create(service("c", loadBalancer))
		controltest.Update(w, defaultKey("services", "a"), func(s *corev1.Service) { more(443)(&s.Spec) })
		expectBalancerIngress(w, "one more, that another has", map[string]string{"a": "192.0.2.1 PortTaken×1", "b": "192.0.2.1", "c": "PortTaken×1"})
		at := w.Get(defaultKey("services", "a")).(*corev1.Service).Status.LoadBalancer.Ingress[0]
		if want := []corev1.PortStatus{{Port: 80, Protocol: corev1.ProtocolTCP}}; !slices.Equal(at.Ports, want) {
			t.Errorf("a has the ports %v", at.Ports)
		}
	})
}

func TestExternalPortsAreExclusive(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNodeAt(w, "n1", "192.0.2.1")
		expect := func(name string, addresses int, events ...string) {
			t.Helper()
			if got := w.Get(defaultKey("services", name)).(*corev1.Service).Status.LoadBalancer.Ingress; len(got) != addresses {
				t.Errorf("%s has the addresses %v", name, got)
			}
			if got := w.Reasons("default", name); !slices.Equal(got, events) {
				t.Errorf("events of %s: %v", name, got)
			}
		}
		w.Create(service("b", loadBalancer))
		w.Advance(time.Second) // the younger one loses, whatever its name
		w.Create(service("a", loadBalancer))
		w.Create(service("c", loadBalancer, func(s *corev1.ServiceSpec) { s.Ports[0].Protocol = corev1.ProtocolUDP }))
		expect("a", 0, "PortTaken×1")
		expect("b", 1)
		expect("c", 1)
		controltest.Update(w, defaultKey("services", "b"), func(s *corev1.Service) { s.Spec.Ports[0].Port = 81 })
		expect("a", 1, "PortTaken×1")
		expect("b", 1)

		external := func(s *corev1.ServiceSpec) { s.ExternalIPs = []string{"203.0.113.9"} }
		w.Create(service("x", external))
		w.Create(service("y", external))
		w.Create(service("z", external, func(s *corev1.ServiceSpec) { s.Ports[0].Port = 443 }))
		expect("x", 0)
		expect("y", 0, "PortTaken×1")
		expect("z", 0)
	})
}

func manualEndpoints(name string) *corev1.Endpoints {
	return &corev1.Endpoints{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, Labels: map[string]string{"by": "hand"}},
		Subsets: []corev1.EndpointSubset{{
			Addresses: []corev1.EndpointAddress{{IP: "192.0.2.1"}}, NotReadyAddresses: []corev1.EndpointAddress{{IP: "192.0.2.2", Hostname: "two"}},
			Ports: []corev1.EndpointPort{{Name: "web", Port: 80, Protocol: corev1.ProtocolTCP}},
		}},
	}
}

func TestEndpointsByHandAreMirrored(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		noSelector := func(s *corev1.ServiceSpec) { s.Selector = nil }
		w.Create(service("a", noSelector))
		if all := slicesOf(w, "a"); len(all) != 0 || w.Get(defaultKey("endpoints", "a")) != nil {
			t.Errorf("a Service without a selector got Endpoints or the slices %v", all)
		}
		w.Create(manualEndpoints("a"))
		want := "(192.0.2.2 web:80/TCP)\n192.0.2.1 web:80/TCP"
		expectEndpoints(w, "a", want, "192.0.2.1 web:80/TCP ready\n192.0.2.2 web:80/TCP")
		s := slicesOf(w, "a")[0]
		e := w.Get(defaultKey("endpoints", "a"))
		if s.Labels[discoveryv1.LabelManagedBy] != "endpointslicemirroring-controller.k8s.io" || s.Labels["by"] != "hand" || s.OwnerReferences[0].UID != e.GetUID() {
			t.Errorf("slice %+v", s.ObjectMeta)
		}
		controltest.Update(w, defaultKey("endpoints", "a"), func(e *corev1.Endpoints) { e.Subsets[0].NotReadyAddresses = nil })
		expectEndpoints(w, "a", "192.0.2.1 web:80/TCP", "192.0.2.1 web:80/TCP ready")

		// With a selector, the controller takes over the Endpoints.
		runBackend(w, "a", "a1", "10.1.0.1")
		controltest.Update(w, defaultKey("services", "a"), func(s *corev1.Service) { s.Spec.Selector = map[string]string{"app": "a"} })
		expectEndpoints(w, "a", "10.1.0.1 :80/TCP", "10.1.0.1 :80/TCP ready serving")
		controltest.Update(w, defaultKey("services", "a"), func(s *corev1.Service) { s.Spec.Selector = nil })
		expectEndpoints(w, "a", "10.1.0.1 :80/TCP", "10.1.0.1 :80/TCP ready")
		w.Delete(defaultKey("endpoints", "a"))
		expectEndpoints(w, "a", "none", "")

		w.Create(service("apart", noSelector))
		apart := manualEndpoints("apart")
		apart.Labels[discoveryv1.LabelSkipMirror] = "true"
		w.Create(apart)
		expectEndpoints(w, "apart", want, "")
	})
}

func TestEndpointsGoWithTheirService(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(service("a"))
		runBackend(w, "a", "a1", "10.1.0.1")
		w.Delete(defaultKey("services", "a"))
		w.Advance(time.Second)
		expectEndpoints(w, "a", "none", "")
		w.Create(service("a"))
		expectEndpoints(w, "a", "10.1.0.1 :80/TCP", "10.1.0.1 :80/TCP ready serving")
		controltest.Update(w, defaultKey("services", "a"), func(s *corev1.Service) {
			s.Spec.Type, s.Spec.ExternalName, s.Spec.ClusterIP, s.Spec.ClusterIPs = corev1.ServiceTypeExternalName, "example.org", "", nil
		})
		expectEndpoints(w, "a", "none", "")
	})
}

func TestTerminatingServiceDoesNotRecreateEndpoints(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(service("a"))
		runBackend(w, "a", "a1", "10.1.0.1")
		cursor := w.Journal.Hub().Subscribe(w.Journal.Hub().Seq(), func() {}, "endpoints", sliceResource)
		defer cursor.Close()
		controltest.Update(w, defaultKey("services", "a"), func(s *corev1.Service) {
			s.DeletionTimestamp, s.Finalizers = ptr.To(metav1.Now()), []string{metav1.FinalizerDeleteDependents}
		})
		w.Advance(time.Second)
		if s := w.Get(defaultKey("services", "a")); s != nil {
			t.Errorf("it is still there: %v", s.GetFinalizers())
		}
		changes, _, err := cursor.Next(10)
		if err != nil || len(changes) != 2 || changes[0].New != nil || changes[1].New != nil {
			t.Errorf("not just two deletes: %v, %v", changes, err)
		}
		expectEndpoints(w, "a", "none", "")
	})
}

func TestModifiedEndpointsAreRepaired(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(service("a"))
		runBackend(w, "a", "a1", "10.1.0.1")
		controltest.Update(w, defaultKey(sliceResource, slicesOf(w, "a")[0].Name), func(s *discoveryv1.EndpointSlice) { s.Endpoints = nil })
		controltest.Update(w, defaultKey("endpoints", "a"), func(e *corev1.Endpoints) { e.Subsets = nil })
		expectEndpoints(w, "a", "10.1.0.1 :80/TCP", "10.1.0.1 :80/TCP ready serving")
		w.Delete(defaultKey(sliceResource, slicesOf(w, "a")[0].Name))
		w.Delete(defaultKey("endpoints", "a"))
		expectEndpoints(w, "a", "10.1.0.1 :80/TCP", "10.1.0.1 :80/TCP ready serving")
	})
}

// As in Kubernetes, Endpoints are truncated at 1000 addresses, and a slice holds at most 100.
func TestManyEndpoints(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(service("a"))
		const n = 1050
		var create, status []command.Change
		for i := range n {
			p, err := strategy.Prepare(&corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: fmt.Sprintf("p%04d", i), Labels: map[string]string{"app": "a"}},
				Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i"}}},
			})
			if err != nil {
				t.Fatal(err)
			}
			create = append(create, command.Change{Op: command.Create, Key: api.KeyOf(p), Object: p})
			is := p.DeepCopyObject().(*corev1.Pod)
			is.Status.Phase, is.Status.PodIP = corev1.PodRunning, fmt.Sprintf("10.1.%d.%d", i/250, i%250+1)
			is.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
			status = append(status, command.Change{Op: command.Status, Key: api.KeyOf(p), Object: is})
		}
		for part := range slices.Chunk(append(create, status...), 500) {
			w.Commit(part...)
		}
		w.Advance(time.Second)
		e := w.Get(defaultKey("endpoints", "a")).(*corev1.Endpoints)
		if got := len(e.Subsets[0].Addresses); got != 1000 || e.Annotations[corev1.EndpointsOverCapacity] != "truncated" {
			t.Errorf("%d addresses, annotations %v", got, e.Annotations)
		}
		all := slicesOf(w, "a")
		total := 0
		for _, s := range all {
			if len(s.Endpoints) > 100 {
				t.Errorf("%d endpoints in %s", len(s.Endpoints), s.Name)
			}
			total += len(s.Endpoints)
		}
		if total != n || len(all) != 11 {
			t.Errorf("%d endpoints in %d slices", total, len(all))
		}
		before := w.Journal.Hub().Seq()
		setReady(w, "p0007", corev1.ConditionFalse)
		// Only the pod, the Endpoints and one slice are written.
		if got := w.Journal.Hub().Seq() - before; got != 3 {
			t.Errorf("%d changes when one of many is not ready, want 3", got)
		}
		var leave []command.Change
		for i := range 100 {
			leave = append(leave, command.Change{Op: command.Delete, Key: defaultKey("pods", fmt.Sprintf("p%04d", i))})
		}
		w.Commit(leave...)
		w.Advance(time.Second)
		if e := w.Get(defaultKey("endpoints", "a")).(*corev1.Endpoints); len(e.Subsets[0].Addresses) != n-100 || e.Annotations[corev1.EndpointsOverCapacity] != "" {
			t.Errorf("%d addresses, annotations %v", len(e.Subsets[0].Addresses), e.Annotations)
		}
	})
}

func TestExternalNameLoopsAreReported(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		name := func(to string) func(*corev1.ServiceSpec) {
			return func(s *corev1.ServiceSpec) {
				s.Type, s.ExternalName, s.Selector, s.Ports = corev1.ServiceTypeExternalName, to, nil, nil
			}
		}
		w.Create(service("out", name("example.org")))
		w.Create(service("similar", name("similar.default.svc.example.org")))
		w.Create(service("one", name("two.default.svc.cluster.local")))
		w.Create(service("to-them", name("one.default.svc.cluster.local.")))
		w.Create(service("two", name("three.default.svc.cluster.local")))
		if got := w.Reasons("default", "two"); len(got) != 0 {
			t.Errorf("events before there is a loop: %v, want none", got)
		}
		w.Create(service("three", name("one.default.svc.cluster.local")))
		w.Create(service("own", name("own.default.svc.cluster.local")))
		for service, want := range map[string]string{
			"three": "the name does not resolve: default/three → default/one → default/two → default/three form a loop",
			"own":   "the name does not resolve: default/own → default/own form a loop",
		} {
			if got, want := w.Reasons("default", service), []string{"CyclicName×1"}; !slices.Equal(got, want) {
				t.Errorf("%s: %v, want %v", service, got, want)
			}
			if !slices.ContainsFunc(controltest.List[*corev1.Event](w, "events", "default"), func(e *corev1.Event) bool { return strings.HasPrefix(e.Message, want) }) {
				t.Errorf("no Event begins with %q", want)
			}
		}
		for _, service := range []string{"out", "similar"} {
			if got := w.Reasons("default", service); len(got) != 0 {
				t.Errorf("%s: %v, want none", service, got)
			}
		}
	})
}

func TestTerminatingNamespaceGetsNoEndpoints(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		kept := service("a")
		kept.Finalizers = []string{"x/y"}
		w.Create(kept)
		runBackend(w, "a", "a1", "10.1.0.1")
		controltest.Update(w, api.Key{Resource: "namespaces", Name: "default"}, func(n *corev1.Namespace) {
			n.DeletionTimestamp = ptr.To(metav1.Now())
			n.Finalizers = []string{"x/y"}
		})
		w.Advance(time.Minute)
		if got := w.Restarts("control/controllers/services/default.a"); got != 0 {
			t.Errorf("%d restarts, want 0", got)
		}
		expectEndpoints(w, "a", "none", "")
		if all := slicesOf(w, "a"); len(all) != 0 {
			t.Errorf("%d slices are left, want 0", len(all))
		}
	})
}
