package controltest_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/control/pods"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// bound returns a pod without an owner that is bound to node.
func bound(name, node string) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Spec: corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "c", Image: "nginx"}}}}
}

// runInBothActorModes runs body twice: with an eviction actor for each pod, as in a small cluster, and with actors
// only for the pods that need work, as in a large one.
func runInBothActorModes(t *testing.T, body func(*controltest.World)) {
	t.Helper()
	controltest.Run(t, body)
	controltest.RunWith(t, actors.ControlDeps{Awake: -1}, body)
}

// With a limit of two, only a and b get an eviction actor. Another pod gets one when it needs work.
func TestIdlePodsBeyondTheLimitHaveNoActor(t *testing.T) {
	controltest.RunWith(t, actors.ControlDeps{Awake: 2}, func(w *controltest.World) {
		awake := func() (names string) {
			for _, a := range w.Tree.Actors() {
				if name, ok := strings.CutPrefix(a.Path, "control/controllers/pods/default."); ok {
					names += name
				}
			}
			return names
		}
		for _, node := range []string{"m", "n"} {
			w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: node}})
		}
		foreign := bound("e", "")
		foreign.Spec.SchedulerName = "other"
		for _, p := range []*corev1.Pod{bound("a", "m"), bound("b", "m"), bound("c", "m"), bound("d", "n"), foreign} {
			w.Create(p)
		}
		if why := w.Why(podKey("e")); awake() != "ab" || !strings.Contains(why, `its scheduler "other"`) {
			t.Errorf("the pods %s have actors, want ab; e %s, want its scheduler named", awake(), why)
		}
		w.Delete(api.Key{Resource: "nodes", Name: "n"})
		if awake() != "abd" {
			t.Errorf("after d's node was deleted, the pods %s have actors, want abd", awake())
		}
	})
}

// After a grace period of 40 s, a deleted node's pods are removed. A pod without a controller stays as Failed.
func TestPodsOfANodeThatIsGone(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}})
		w.Create(bound("bare", "n"))
		w.Create(bound("going", "n"))
		w.Delete(podKey("going"))
		owner := w.Create(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "owner"}})
		kept := bound("kept", "n")
		kept.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(owner, corev1.SchemeGroupVersion.WithKind("ConfigMap"))}
		w.Create(kept)
		w.Delete(api.Key{Resource: "nodes", Name: "n"})
		w.Advance(30 * time.Second)
		if got := len(w.Names("pods", "default")); got != 3 {
			t.Errorf("after half a minute %d pods are left, want 3", got)
		}
		w.Advance(time.Minute)
		if w.Get(podKey("going")) != nil || w.Get(podKey("kept")) != nil {
			t.Errorf("left: %v", w.Names("pods", "default"))
		}
		bare := w.Get(podKey("bare")).(*corev1.Pod)
		if bare.Status.Phase != corev1.PodFailed || bare.Status.Reason != "NodeLost" {
			t.Errorf("the bare pod: %s %s", bare.Status.Phase, bare.Status.Reason)
		}
	})
}

// An at-most-once pod must never run twice, and it may keep running until its node's lease expires.
func TestPodWaitsForTheLeaseOfADeletedNode(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		once := bound("once", "n")
		once.Annotations = map[string]string{api.AtMostOnceAnnotation: "true"}
		w.Create(once)
		// This reconciles the pod once, with a lease of an hour and without its Node. Again is the requeue delay.
		d := pods.New(w.Journal.Hub(), podKey("once"), liveness.Patience{Lease: time.Hour}, nil)(nil).Decide(time.Now())
		if d.Again <= time.Hour || len(d.Changes) > 0 {
			t.Errorf("requeued after %v with %d changes, want a wait for the lease", d.Again, len(d.Changes))
		}
	})
}

func TestANodeThatComesBackKeepsItsPods(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}})
		w.Create(bound("bare", "n"))
		w.Delete(api.Key{Resource: "nodes", Name: "n"})
		w.Advance(30 * time.Second)
		w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}})
		w.Advance(time.Minute)
		if got := w.Get(podKey("bare")).(*corev1.Pod).Status.Phase; got == corev1.PodFailed {
			t.Error("the pod was marked Failed")
		}
	})
}

func TestPodActorFailureIsIsolated(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}})
		w.Create(bound("a", "n"))
		w.Create(bound("b", "n"))
		w.Fail("control/controllers/pods/default.a")
		if w.Restarts("control/controllers/pods/default.a") != 1 || w.Restarts("control/controllers/pods/default.b") != 0 || w.Restarts("control/controllers/pods") != 0 {
			t.Error("the failure spread")
		}
	})
}
