package controltest_test

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

// These tests cover the work of Kubernetes' pod garbage collector. bound(name, node) returns a pod without an owner,
// and no Node exists unless a test creates it. runInBothActorModes (pods_test.go) runs a test with the pod controller's
// modes for small and for large clusters.

// The orphan is bound to a Node that does not exist. The controller waits 40 s for that Node to appear.
func TestDeletedPodWithoutANodeFailsIfAFinalizerKeepsIt(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		for _, pod := range []*corev1.Pod{bound("unscheduled", ""), bound("orphan", "deleted")} {
			key := podKey(pod.Name)
			pod.Finalizers = []string{"example.org/keep"}
			w.Create(pod)
			w.Delete(key)
			w.Advance(time.Minute)
			status := w.Get(key).(*corev1.Pod).Status
			disrupted := slices.ContainsFunc(status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.DisruptionTarget })
			if status.Phase != corev1.PodFailed || disrupted != (pod.Name == "orphan") {
				t.Errorf("%s: phase %s, disrupted %v; want Failed, and only the orphan disrupted", pod.Name, status.Phase, disrupted)
			}
			controltest.Update(w, key, func(p *corev1.Pod) { p.Finalizers = nil })
			if w.Get(key) != nil {
				t.Errorf("%s remains without its finalizer", pod.Name)
			}
		}
	})
}

func TestOutOfServiceTaintRemovesTerminatingPodsThatTolerateIt(t *testing.T) {
	for _, effect := range []corev1.TaintEffect{corev1.TaintEffectNoExecute, corev1.TaintEffectNoSchedule} {
		runInBothActorModes(t, func(w *controltest.World) {
			node := w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}})
			for _, name := range []string{"deleted", "kept"} {
				pod := bound(name, "n")
				pod.Spec.Tolerations = []corev1.Toleration{{Operator: corev1.TolerationOpExists}}
				w.Create(pod)
			}
			w.Delete(podKey("deleted"))
			if w.Get(podKey("deleted")) == nil {
				t.Fatal("the pod was removed without its node's confirmation")
			}
			controltest.Update(w, api.KeyOf(node), func(n *corev1.Node) {
				n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: corev1.TaintNodeOutOfService, Effect: effect})
			})
			if got := w.Names("pods", "default"); !slices.Equal(got, []string{"kept"}) {
				t.Errorf("%s: pods %v, want only kept", effect, got)
			}
		})
	}
}

// Beyond two terminated pods, evicted ones are deleted first, and then the oldest. The Pending pod e does not count.
func TestTerminatedPodsAreLimited(t *testing.T) {
	controltest.RunWith(t, actors.ControlDeps{MaxTerminatedPods: 2}, func(w *controltest.World) {
		for _, step := range []struct {
			name   string
			status corev1.PodStatus
			want   []string
		}{
			{"e", corev1.PodStatus{Phase: corev1.PodPending, Message: "Failed"}, []string{"e"}},
			{"d", corev1.PodStatus{Phase: corev1.PodSucceeded}, []string{"d", "e"}},
			{"c", corev1.PodStatus{Phase: corev1.PodFailed}, []string{"c", "d", "e"}},
			{"b", corev1.PodStatus{Phase: corev1.PodFailed, Reason: "Evicted"}, []string{"c", "d", "e"}},
			{"a", corev1.PodStatus{Phase: corev1.PodSucceeded}, []string{"a", "c", "e"}},
		} {
			w.Create(bound(step.name, ""))
			pod := w.Get(podKey(step.name)).DeepCopyObject().(*corev1.Pod)
			pod.Status = step.status
			w.Must(command.Change{Op: command.Status, Key: podKey(step.name), Object: pod})
			w.Advance(time.Minute)
			if got := w.Names("pods", "default"); !slices.Equal(got, step.want) {
				t.Errorf("after pod %s: pods %v, want %v", step.name, got, step.want)
			}
		}
	})
}
