package controltest_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

// controltest.Run starts the leader's controllers without nodes, and each write returns after they have reacted. The
// ReplicationController and rcPod share the label app=web. The controller writes at most 500 pods or 4 MiB in a batch.

var rcPodSpec = corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "nginx"}}}

func replicationController(n int32) *corev1.ReplicationController {
	return &corev1.ReplicationController{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
		Spec: corev1.ReplicationControllerSpec{Replicas: &n, Template: &corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: webLabels}, Spec: rcPodSpec,
		}},
	}
}

func rcPod(name string) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, Labels: webLabels}, Spec: rcPodSpec}
}

var rcKey = api.Key{Resource: "replicationcontrollers", Namespace: "default", Name: "web"}

func scaleRC(w *controltest.World, n int32) {
	controltest.Update(w, rcKey, func(rc *corev1.ReplicationController) { rc.Spec.Replicas = &n })
}

func TestRCMaintainsReplicas(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(replicationController(3))
		names := w.Names("pods", "default")
		if len(names) != 3 {
			t.Fatalf("pods: %v, want 3", names)
		}
		w.Delete(podKey(names[0]))
		after := w.Names("pods", "default")
		if len(after) != 3 || slices.Contains(after, names[0]) {
			t.Errorf("a deleted pod was not replaced: %v, then %v", names, after)
		}
		scaleRC(w, 1200)
		if n := len(w.Names("pods", "default")); n != 1200 {
			t.Errorf("got %d pods, want 1200", n)
		}
		scaleRC(w, 2)
		if n := len(w.Names("pods", "default")); n != 2 {
			t.Errorf("got %d pods, want 2", n)
		}
		rc := w.Get(rcKey).(*corev1.ReplicationController)
		if rc.Status.Replicas != 2 || rc.Status.ObservedGeneration != rc.Generation || rc.Status.FullyLabeledReplicas != 2 || rc.Status.ReadyReplicas != 0 {
			t.Errorf("status: %+v, generation %d", rc.Status, rc.Generation)
		}
	})
}

// Twenty pods of 700 KiB need several batches. They have a node, so each deletion stores the whole pod as Terminating.
func TestLargePodsAreMadeAndDeletedInSmallerBatches(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}})
		rc := replicationController(20).DeepCopy() // other tests share its containers
		rc.Spec.Template.Annotations = map[string]string{"a": strings.Repeat("x", 200<<10)}
		rc.Spec.Template.Spec.Containers[0].Args = []string{strings.Repeat("y", 500<<10)}
		rc.Spec.Template.Spec.NodeName = "n"
		w.Create(rc)
		w.Advance(time.Second)
		if n := len(w.Names("pods", "default")); n != 20 {
			t.Errorf("%d pods, want 20", n)
		}
		scaleRC(w, 0)
		w.Advance(time.Second)
		if n := w.Get(rcKey).(*corev1.ReplicationController).Status.Replicas; n != 0 {
			t.Errorf("%d replicas after scaling to 0, want 0", n)
		}
		for _, reason := range w.Reasons("default", "web") {
			if strings.HasPrefix(reason, "Failed") {
				t.Error("unexpected event:", reason)
			}
		}
	})
}

func TestRCAdoptsAndReleasesByLabel(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(rcPod("orphan"))
		w.Create(replicationController(2))
		if names := w.Names("pods", "default"); len(names) != 2 || !slices.Contains(names, "orphan") {
			t.Fatalf("the orphan was not adopted: %v", names)
		}
		if owner := metav1.GetControllerOf(w.Get(podKey("orphan"))); owner == nil || owner.Name != "web" {
			t.Errorf("the adopted pod's owner: %v", owner)
		}
		controltest.Update(w, podKey("orphan"), func(p *corev1.Pod) { p.Labels = map[string]string{"app": "other"} })
		if names := w.Names("pods", "default"); len(names) != 3 {
			t.Errorf("a released pod was not replaced: %v, want 3", names)
		}
		if owner := metav1.GetControllerOf(w.Get(podKey("orphan"))); owner != nil {
			t.Errorf("the released pod still belongs to %s", owner.Name)
		}
		w.Create(rcPod("one-more"))
		if names := w.Names("pods", "default"); len(names) != 3 {
			t.Errorf("a surplus pod that matches was not deleted: %v, want 3", names)
		}
	})
}

// The ReplicationController wants no replicas, so the deletion of the pod "half" shows that it was adopted.
func TestRCAdoptsPodWithNonControllerReference(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		rc := w.Create(replicationController(0))
		half := rcPod("half")
		half.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "ReplicationController", Name: "web", UID: rc.GetUID()}}
		w.Create(half)
		abroad := rcPod("abroad")
		abroad.Namespace = "kube-system"
		w.Create(abroad)
		w.Advance(time.Second) // allows for a retry after a conflict
		if names := w.Names("pods", "default"); len(names) != 0 {
			t.Errorf("a surplus pod was not deleted: %v, want none", names)
		}
		if owner := metav1.GetControllerOf(w.Get(api.Key{Resource: "pods", Namespace: "kube-system", Name: "abroad"})); owner != nil {
			t.Errorf("a pod of another namespace got the owner %s", owner.Name)
		}
	})
}

func TestFailedPodIsReplacedButNotDeleted(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(replicationController(1))
		name := w.Names("pods", "default")[0]
		failed := w.Get(podKey(name)).DeepCopyObject().(*corev1.Pod)
		failed.Status.Phase = corev1.PodFailed
		w.Must(command.Change{Op: command.Status, Key: podKey(name), Object: failed})
		if names := w.Names("pods", "default"); len(names) != 2 {
			t.Errorf("pods: %v, want 2", names)
		}
	})
}

// As in Kubernetes, unscheduled pods are deleted first, then unready ones, then the most recently ready on the
// fuller node. The names sort in that order.
func TestScaleDownOrder(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		// since is how long the pod has been ready; 0 means that it is not.
		addRunningPod := func(name, node string, since time.Duration, restarts int32) {
			p := rcPod(name)
			p.Spec.NodeName = node
			w.Create(p)
			status := w.Get(podKey(name)).DeepCopyObject().(*corev1.Pod)
			status.Status = corev1.PodStatus{Phase: corev1.PodRunning, ContainerStatuses: []corev1.ContainerStatus{{Name: "c", RestartCount: restarts}}}
			if since > 0 {
				status.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.NewTime(time.Now().Add(-since))}}
			}
			w.Must(command.Change{Op: command.Status, Key: podKey(name), Object: status})
		}
		for _, n := range []string{"n", "m"} {
			w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: n}})
		}
		addRunningPod("e-alone", "m", time.Hour, 0)
		addRunningPod("d-old", "n", 2*time.Hour, 0)
		addRunningPod("c-young", "n", time.Minute, 0)
		addRunningPod("b-unready", "n", 0, 0)
		w.Create(rcPod("a-unplaced"))
		w.Create(replicationController(5))
		for _, want := range []string{"a-unplaced", "b-unready", "c-young"} {
			before := w.Names("pods", "default")
			rc := w.Get(rcKey).(*corev1.ReplicationController)
			scaleRC(w, *rc.Spec.Replicas-1)
			for _, name := range before {
				p := w.Get(podKey(name))
				if gone := p == nil || p.GetDeletionTimestamp() != nil; gone && name >= want && name != want {
					t.Fatalf("%s went before %s", name, want)
				} else if !gone && name == want {
					t.Fatalf("%s stayed", want)
				}
			}
		}
	})
}

// w.Fail restarts an actor: that of this ReplicationController, its supervisor, and the registry, which orders all
// writes.
func TestRestartCreatesNoDuplicatePods(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(replicationController(4))
		for _, path := range []string{"control/controllers/replicationcontrollers/default.web", "control/controllers/replicationcontrollers", "control/registry"} {
			w.Fail(path)
			w.Advance(time.Second)
			if names := w.Names("pods", "default"); len(names) != 4 {
				t.Errorf("after %s failed: %v, want 4", path, names)
			}
		}
	})
}

func TestReadyForLongEnoughIsAvailable(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		rc := replicationController(1)
		rc.Spec.MinReadySeconds = 10
		w.Create(rc)
		name := w.Names("pods", "default")[0]
		status := w.Get(podKey(name)).DeepCopyObject().(*corev1.Pod)
		status.Status.Phase = corev1.PodRunning
		status.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.NewTime(time.Now())}}
		w.Must(command.Change{Op: command.Status, Key: podKey(name), Object: status})
		for _, want := range []int32{0, 1} {
			got := w.Get(rcKey).(*corev1.ReplicationController).Status
			if got.ReadyReplicas != 1 || got.AvailableReplicas != want {
				t.Errorf("ready %d, available %d, want 1 and %d", got.ReadyReplicas, got.AvailableReplicas, want)
			}
			w.Advance(11 * time.Second)
		}
	})
}

func TestDeletingAnRCDeletesItsPods(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(replicationController(3))
		w.Delete(rcKey)
		if names := w.Names("pods", "default"); len(names) != 0 {
			t.Errorf("left: %v, want none", names)
		}
	})
}
