package nodetest_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/actors/node/nodetest"
)

// An actor that fails six times is suspended, and retried a second later. Traffic must avoid dead pods meanwhile.
// routesTo reports whether a Service rule leads to a pod. It is in withdraw_test.go, with serve and slice. In a pod's
// state, "c#1 running ready (1 Error)" means that container c has restarted once, after exit code 1.

func crashTimes(w *nodetest.World, path string, n int) {
	w.T.Helper()
	for range n {
		w.Crash(path)
	}
}

// The containers keep running without their pod worker. If one exits, the worker's supervisor marks the pod not
// ready.
func TestASuspendedWorkersPodLeavesItsServiceOnlyWhenItExits(t *testing.T) {
	for name, child := range map[string]string{"pod": "", "container": "/c", "probe": "/c.readiness"} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(w *nodetest.World) {
				labels := map[string]string{"app": "web"}
				w.Make(nodetest.Pod("web", func(p *corev1.Pod) {
					p.Labels = labels
					p.Spec.Containers[0].ReadinessProbe = &corev1.Probe{ProbeHandler: corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Port: intstr.FromInt32(80)}}}
				}))
				w.Create(&corev1.Service{
					ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
					Spec:       corev1.ServiceSpec{Selector: labels, Ports: []corev1.ServicePort{{Port: 80}}},
				})
				w.Advance(time.Minute)
				p := w.Pod("web")
				expect := func(state string, traffic bool) {
					t.Helper()
					w.Want("web", state)
					if got := routesTo(w, p); got != traffic {
						t.Errorf("%s: gets traffic: %t", state, got)
					}
				}
				if child == "" {
					crashTimes(w, nodetest.Path(p), 6)
				} else {
					crashTimes(w, nodetest.Path(p)+child, 6*6) // every sixth failure escalates
				}
				expect("Running, c#0 running ready", true)
				w.Runtime.Exit(containerID(p, 0), 1)
				w.Advance(100 * time.Millisecond)
				expect("Running, c#0 running", false)
				w.Advance(30 * time.Second)
				expect("Running, c#1 running ready (1 Error)", true)
			})
		})
	}
}

// Known endpoints still follow their readiness. New ones are added only after the retry. serve creates the Service
// "web" with the pods a and b, and slice builds its EndpointSlice. The expected text joins the names of the pods that
// get traffic.
func TestRulesOfASuspendedServiceActorFollowReadiness(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		a, b := serve(w)
		w.Make(nodetest.Pod("new"))
		added := w.Pod("new")
		crashTimes(w, "node/proxy/default.web", 6)
		expect := func(step, want string) {
			t.Helper()
			got := ""
			for _, p := range []*corev1.Pod{a, b, added} {
				if routesTo(w, p) {
					got += p.Name
				}
			}
			if got != want {
				t.Errorf("%s: rules lead to %q, want %q", step, got, want)
			}
		}
		expect("suspended", "ab")
		unready := slice(a, b)
		unready.Endpoints[0].Conditions.Ready = new(false)
		updateSlice(w, unready)
		expect("a is not ready", "b")
		updateSlice(w, slice(a, b))
		expect("a is ready again", "ab")
		rollout := slice(b, added)
		rollout.Endpoints[0].Conditions = discoveryv1.EndpointConditions{Ready: new(false), Serving: new(true), Terminating: new(true)}
		updateSlice(w, rollout)
		expect("the last known pod terminates", "b")
		w.Advance(time.Second)
		expect("retried", "new")
	})
}
