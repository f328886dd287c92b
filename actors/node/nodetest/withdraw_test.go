package nodetest_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/fake"
)

// A deleted pod is withdrawn from the node's Service rules (w.Table) before it gets its stop signal, so that no new
// connection reaches a stopping container. Most tests write the EndpointSlice themselves, to control when that happens.
// The default image exits immediately on SIGTERM, and defaultGrace selects the pod's own grace period.

// slice returns a manually managed EndpointSlice for the pods.
func slice(pods ...*corev1.Pod) *discoveryv1.EndpointSlice {
	tcp := corev1.ProtocolTCP
	s := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Namespace: "default", Name: "web-hand", Labels: map[string]string{discoveryv1.LabelServiceName: "web"}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: new(""), Port: new(int32(8080)), Protocol: &tcp}},
	}
	for _, p := range pods {
		s.Endpoints = append(s.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{p.Status.PodIP}, NodeName: new(nodetest.Node),
			TargetRef: &corev1.ObjectReference{Kind: "Pod", Namespace: p.Namespace, Name: p.Name, UID: p.UID},
		})
	}
	return s
}

// serve creates a Service with two pods, a and b.
func serve(w *nodetest.World) (a, b *corev1.Pod) {
	w.T.Helper()
	w.Make(nodetest.Pod("a", nodetest.Grace(30*time.Second)))
	w.Make(nodetest.Pod("b"))
	a, b = w.Pod("a"), w.Pod("b")
	w.Create(&corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
		Spec:       corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}},
	})
	w.Create(slice(a, b))
	w.Advance(0)
	if !routesTo(w, a) || !routesTo(w, b) {
		w.T.Fatalf("want rules for both pods, got\n%s", w.Table.Rules())
	}
	return a, b
}

// routesTo reports whether a rule routes to the pod.
func routesTo(w *nodetest.World, p *corev1.Pod) bool {
	for k, v := range w.Table.Rules().Elements {
		if k.Map == ruleset.Slots && v.Backend.Addr.String() == p.Status.PodIP {
			return true
		}
	}
	return false
}

// running reports whether the pod's container is running.
func running(w *nodetest.World, p *corev1.Pod) bool {
	w.T.Helper()
	all, err := w.Runtime.Containers(w.T.Context())
	if err != nil {
		w.T.Fatal(err)
	}
	for _, c := range all {
		if strings.HasPrefix(c.ID, string(p.UID)) && c.State == container.Running {
			return true
		}
	}
	return false
}

func updateSlice(w *nodetest.World, of *discoveryv1.EndpointSlice) {
	w.T.Helper()
	controltest.Update(w.World, api.KeyOf(of), func(s *discoveryv1.EndpointSlice) { s.Endpoints = of.Endpoints })
	w.Advance(0)
}

func TestAPodGetsItsSignalOnceNoServiceLeadsToIt(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		a, b := serve(w)
		w.DeletePod("a", defaultGrace)
		w.Advance(500 * time.Millisecond)
		if !running(w, a) || !routesTo(w, a) {
			t.Fatalf("running %t, a rule leads to it %t", running(w, a), routesTo(w, a))
		}
		updateSlice(w, slice(b))
		if running(w, a) || routesTo(w, a) {
			t.Errorf("running %t, a rule leads to it %t", running(w, a), routesTo(w, a))
		}
		w.Advance(time.Second)
		if w.Pod("a") != nil {
			t.Errorf("still %s", nodetest.State(w.Pod("a")))
		}
	})
}

// The limit is two seconds.
func TestAPodDoesNotWaitForServicesForEver(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		a, _ := serve(w)
		start := time.Now()
		w.DeletePod("a", defaultGrace)
		w.Advance(time.Until(start.Add(1900 * time.Millisecond)))
		if !running(w, a) {
			t.Error("the pod was signaled before the timeout")
		}
		w.Advance(time.Until(start.Add(2100 * time.Millisecond)))
		if running(w, a) {
			t.Error("the pod was not signaled after two seconds")
		}
	})
}

// Neither does a pod without a grace period.
func TestAPodOfNoServiceDoesNotWait(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		a, _ := serve(w)
		c := w.Make(nodetest.Pod("c", nodetest.Grace(30*time.Second)))
		w.DeletePod("c", defaultGrace)
		if running(w, c) {
			t.Error("c still runs although it is in no Service")
		}
		w.DeletePod("a", 0)
		if running(w, a) {
			t.Error("a still runs although it has no grace period")
		}
	})
}

// The wait for the withdrawal does not shorten it. The pod stays in its slice, so the wait times out after 2 s, and
// SIGKILL follows at 2 + 5 s.
func TestTheGracePeriodBeginsWithTheStopSignal(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Runtime.AddImage("deaf:1", fake.Behaviour{IgnoreTERM: true})
		a := w.Make(nodetest.Pod("a", nodetest.Grace(5*time.Second), func(p *corev1.Pod) { p.Spec.Containers[0].Image = "deaf:1" }))
		a = w.Pod(a.Name)
		w.Create(&corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
			Spec:       corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}},
		})
		w.Create(slice(a))
		start := time.Now()
		w.DeletePod("a", defaultGrace)
		advanceTo := func(d time.Duration) { w.Advance(time.Until(start.Add(d))) }
		advanceTo(6900 * time.Millisecond)
		if !running(w, a) {
			t.Error("killed before five seconds after its signal")
		}
		advanceTo(7100 * time.Millisecond)
		if running(w, a) {
			t.Error("not killed")
		}
	})
}

// The next agent waits again, unless the pod was already signaled.
func TestAnAgentRestartDuringWithdrawal(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		a, b := serve(w)
		w.DeletePod("a", defaultGrace)
		w.Advance(time.Second)
		w.RestartAgent()
		if !running(w, a) {
			t.Error("the new agent signaled the pod before its withdrawal")
		}
		updateSlice(w, slice(b))
		if running(w, a) {
			t.Error("the withdrawn pod was not signaled")
		}
	})
}

func TestWithdrawalTimesOutWhileTheProxyIsDown(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		a, b := serve(w)
		w.Table.Fail(fmt.Errorf("no memory"))
		w.DeletePod("a", defaultGrace)
		updateSlice(w, slice(b))
		if !running(w, a) {
			t.Error("the pod was signaled while a rule leads to it")
		}
		w.Advance(2 * time.Second)
		if running(w, a) {
			t.Error("the pod was not signaled after two seconds")
		}
		w.Table.Fail(nil)
	})
}

// Readiness, endpoints, rules and the stop signal follow each other automatically.
func TestAServicesPodEndsWithoutALostConnection(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		labelled := func(p *corev1.Pod) { p.Labels = map[string]string{"app": "web"} }
		w.Make(nodetest.Pod("a", nodetest.Grace(30*time.Second), labelled))
		w.Make(nodetest.Pod("b", labelled))
		w.Create(&corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
			Spec:       corev1.ServiceSpec{Selector: map[string]string{"app": "web"}, Ports: []corev1.ServicePort{{Port: 80}}},
		})
		w.Advance(2 * time.Second)
		a, b := w.Pod("a"), w.Pod("b")
		if !routesTo(w, a) || !routesTo(w, b) {
			t.Fatalf("want rules for both pods, got\n%s", w.Table.Rules())
		}
		var ended time.Time
		w.Runtime.Subscribe(func(e container.Event) {
			if e.Kind == container.ContainerExited && strings.HasPrefix(e.ContainerID, string(a.UID)) {
				ended = time.Now()
				if routesTo(w, a) {
					t.Error("a rule leads to a pod that has ended")
				}
			}
		})
		start := time.Now()
		w.DeletePod("a", defaultGrace)
		w.Advance(5 * time.Second)
		if running(w, a) || routesTo(w, a) || !routesTo(w, b) {
			t.Errorf("running %t, rules lead to it %t, to the other one %t", running(w, a), routesTo(w, a), routesTo(w, b))
		}
		if d := ended.Sub(start); ended.IsZero() || d >= 2*time.Second {
			t.Errorf("the pod exited after %v, want a withdrawal before the 2s timeout", d)
		}
	})
}
