package controltest_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/dockercompat"
)

// replicaSet(name, replicas, edit) in pods_evict_test.go labels its pods app=name. They all start on n1, the only node
// at that time. Without a shutdown, they would stay on a NotReady node for 30 s.

// In a graceful node shutdown, a replica is evicted as soon as its node reports it as stopped, if another node
// exists. A pod stays if it has not stopped yet ("later"), tolerates a NotReady node, or has no controller ("bare").
func TestPodsStoppedForAShutdownAreReplacedOnOtherNodes(t *testing.T) {
	for _, others := range [][]string{nil, {"n2"}} {
		runInBothActorModes(t, func(w *controltest.World) {
			addReadyNodes(w, "n1")
			w.Create(replicaSet("stopped", 1, nil))
			w.Create(replicaSet("later", 1, nil))
			w.Create(replicaSet("tolerant", 1, func(p *corev1.PodTemplateSpec) {
				p.Spec.Tolerations = []corev1.Toleration{{Key: corev1.TaintNodeNotReady, Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute, TolerationSeconds: new(int64(300))}}
			}))
			w.Create(bound("bare", "n1"))
			pods := controltest.List[*corev1.Pod](w, "pods", "default")
			addReadyNodes(w, others...)
			reportReady(w, "n1", corev1.ConditionFalse)
			for _, p := range pods {
				if p.Labels["app"] != "later" {
					p = p.DeepCopy()
					p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionFalse, Reason: shutdown.Reason}}
					w.Must(command.Change{Op: command.Status, Key: api.KeyOf(p), Object: p})
				}
			}
			w.Advance(time.Second)
			for _, p := range pods {
				want := others != nil && p.Labels["app"] == "stopped"
				if evicted := w.Get(api.KeyOf(p)).GetDeletionTimestamp() != nil; evicted != want {
					t.Errorf("with the other nodes %v, pod %s: evicted %t, want %t", others, p.Name, evicted, want)
				}
			}
		})
	}
}

func TestAPodThatIsStoppedInPlaceFailsOverOnlyAfterItsStart(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		addReadyNodes(w, "n1")
		w.Create(replicaSet("web", 1, func(p *corev1.PodTemplateSpec) {
			p.Annotations = map[string]string{dockercompat.StoppedAnnotation: "true"}
		}))
		key := api.KeyOf(controltest.List[*corev1.Pod](w, "pods", "default")[0])
		addReadyNodes(w, "n2")
		reportReady(w, "n1", corev1.ConditionFalse)
		w.Advance(10 * time.Minute)
		pod := w.Get(key).(*corev1.Pod).DeepCopy()
		if pod.DeletionTimestamp != nil {
			t.Fatal("the stopped pod was evicted")
		}

		delete(pod.Annotations, dockercompat.StoppedAnnotation)
		w.Must(command.Change{Op: command.Update, Key: key, Object: pod})
		w.Advance(time.Minute)
		if w.Get(key).GetDeletionTimestamp() == nil {
			t.Error("the started pod stays on the failed node")
		}
	})
}
