package nodetest_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/host"
)

// nodetest.Run starts a single-node cluster in virtual time, and w.Make creates a pod. In w.Want, "c#0" is the pod's
// only container, c, without restarts. defaultGrace selects the pod's own grace period.

// cpus sets a pod's CPU request.
func cpus(n string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(n)}
	}
}

// The pods are bound directly to the node, which has 8 CPUs. It rejects them as kubelet does.
func TestANodeRejectsPodsThatDoNotFit(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Make(nodetest.Pod("first", cpus("6")))
		w.Make(nodetest.Pod("big", cpus("900")))
		w.Make(nodetest.Pod("second", cpus("2")))
		w.Make(nodetest.Pod("third", cpus("1")))
		w.Advance(time.Second)
		expectStatuses := func(when string) {
			t.Helper()
			for name, want := range map[string]string{
				"first": "Running: ", "second": "Running: ",
				"big":   "Failed OutOfcpu: Pod was rejected: Node didn't have enough resource: cpu, requested: 900000, used: 6000, capacity: 8000",
				"third": "Failed OutOfcpu: Pod was rejected: Node didn't have enough resource: cpu, requested: 1000, used: 8000, capacity: 8000",
			} {
				s := w.Pod(name).Status
				if got := strings.TrimSpace(string(s.Phase)+" "+s.Reason) + ": " + s.Message; got != want {
					t.Errorf("%s, %s: got %s, want %q", when, name, got, want)
				}
				if refused := s.Phase == corev1.PodFailed; refused && (s.StartTime != nil || len(s.ContainerStatuses) > 0) {
					t.Errorf("%s, %s: a rejected pod has a start time or container statuses: %+v", when, name, s)
				}
			}
		}
		expectStatuses("at first")
		if got := w.Reasons("default", "big"); len(got) != 1 || got[0] != "OutOfcpu×1" {
			t.Errorf("events: %v", got)
		}
		w.ChangeHost(func(h *host.Facts) { h.CPUs = 4 }) // running pods stay when the node shrinks
		w.RestartAgent()
		w.Advance(time.Minute)
		expectStatuses("after a restart")
		w.Crash(nodetest.Path(w.Pod("big")))
		w.Advance(time.Second)
		expectStatuses("after a restart of its pod worker")
		w.DeletePod("big", defaultGrace)
		w.Advance(time.Second)
		if w.Pod("big") != nil {
			t.Error("a refused pod stays though it is deleted")
		}
	})
}

// The delay between rejected pods doubles from a second, which allows about six in a minute.
func TestControllersBackOffAfterARejection(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		one := int32(1)
		w.Create(&corev1.ReplicationController{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "big"}, Spec: corev1.ReplicationControllerSpec{
			Replicas: &one, Template: &corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"a": "b"}}, Spec: nodetest.Pod("", cpus("900")).Spec},
		}})
		w.Advance(time.Minute)
		if n := len(w.Names("pods", "default")); n < 5 || n > 7 {
			t.Errorf("%d pods in a minute, want 5 to 7", n)
		}
		controltest.Update(w.World, api.Key{Resource: "replicationcontrollers", Namespace: "default", Name: "big"}, func(rc *corev1.ReplicationController) {
			rc.Spec.Template.Spec.Containers[0].Resources = corev1.ResourceRequirements{}
		})
		w.Advance(2 * time.Minute)
		running := 0
		for _, p := range controltest.List[*corev1.Pod](w.World, "pods", "default") {
			if p.Status.Phase == corev1.PodRunning {
				running++
			}
		}
		if running != 1 {
			t.Errorf("%d pods are running, want 1", running)
		}
	})
}

func TestAdmissionUsesTheCurrentNode(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Unwoken.Store(true) // the node's actors are not notified of the new label
		controltest.Update(w.World, api.Key{Resource: "nodes", Name: nodetest.Node}, func(n *corev1.Node) { n.Labels["disk"] = "ssd" })
		w.Make(nodetest.Pod("fast", func(p *corev1.Pod) { p.Spec.NodeSelector = map[string]string{"disk": "ssd"} }))
		w.Want("fast", "Running, c#0 running ready")
	})
}
