package controltest_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

// w.Silence stops a node's heartbeats, and w.Speak resumes them. The node is unreachable after 4 s, and tainted about a
// second later. Unlike Kubernetes, Troupe then replaces a ReplicaSet's pods without waiting 300 s. If a node reports
// NotReady itself, Troupe waits 30 s. The tests add n2 after the pods, so that those start on n1.
//
// runInBothActorModes (pods_test.go) runs a test twice, with the eviction controller's modes for small and for large
// clusters. bound(name, node) returns a pod without an owner.

// addReadyNodes creates Ready Nodes.
func addReadyNodes(w *controltest.World, names ...string) {
	for _, name := range names {
		all := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("8"), corev1.ResourceMemory: resource.MustParse("8Gi"), corev1.ResourcePods: resource.MustParse("110")}
		w.Create(&corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Status:     corev1.NodeStatus{Capacity: all, Allocatable: all, Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
		})
	}
}

// reportReady sets a node's Ready condition, as its agent would.
func reportReady(w *controltest.World, node string, ready corev1.ConditionStatus) {
	w.T.Helper()
	key := api.Key{Resource: "nodes", Name: node}
	n := w.Get(key).DeepCopyObject().(*corev1.Node)
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}
	w.Must(command.Change{Op: command.Status, Key: key, Object: n})
}

// reportRunning marks a pod as running and ready, as its node would.
func reportRunning(w *controltest.World, p *corev1.Pod) {
	w.T.Helper()
	p = w.Get(api.KeyOf(p)).DeepCopyObject().(*corev1.Pod)
	p.Status.Phase = corev1.PodRunning
	p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}, {Type: corev1.ContainersReady, Status: corev1.ConditionTrue}}
	w.Must(command.Change{Op: command.Status, Key: api.KeyOf(p), Object: p})
}

func replicaSet(name string, n int32, edit func(*corev1.PodTemplateSpec)) *appsv1.ReplicaSet {
	rs := &appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec: appsv1.ReplicaSetSpec{
			Replicas: &n, Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": name}},
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": name}},
				Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "app"}}},
			},
		},
	}
	if edit != nil {
		edit(&rs.Spec.Template)
	}
	return rs
}

// podNodes returns the sorted node names of a ReplicaSet's pods. It includes terminating pods, which no node removes
// here, so "n1 n2" can be an evicted pod and its replacement.
func podNodes(w *controltest.World, app string) string {
	var at []string
	for _, p := range controltest.List[*corev1.Pod](w, "pods", "default") {
		if p.Labels["app"] == app {
			at = append(at, p.Spec.NodeName)
		}
	}
	slices.Sort(at)
	return strings.Join(at, " ")
}

func TestPodsOnUnreachableNodeAreReplaced(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		addReadyNodes(w, "n1")
		w.Create(replicaSet("web", 2, nil))
		bare := w.Create(withZeroToleration(bound("bare", "n1"))).(*corev1.Pod)
		for _, p := range controltest.List[*corev1.Pod](w, "pods", "default") {
			reportRunning(w, p)
		}
		addReadyNodes(w, "n2")
		w.Advance(time.Minute)
		if got, want := podNodes(w, "web"), "n1 n1"; got != want {
			t.Fatalf("at first: %q, want %q", got, want)
		}
		w.Silence("n1")
		w.Advance(3 * time.Second)
		if got, want := podNodes(w, "web"), "n1 n1"; got != want {
			t.Errorf("before the failure timeout: %q, want %q", got, want)
		}
		w.Advance(2 * time.Second)
		if c := condition(w, bare, corev1.PodReady); c.Status != corev1.ConditionFalse || c.Reason != "NodeNotReady" {
			t.Errorf("a pod on an unreachable node must not be ready: %+v", c)
		}
		w.Advance(3 * time.Second)
		if got, want := podNodes(w, "web"), "n2 n2"; got != want {
			t.Errorf("eight seconds later: %q, want %q", got, want)
		}
		failed := w.Get(api.KeyOf(bare)).(*corev1.Pod)
		if failed.Spec.NodeName != "n1" || failed.Status.Phase != corev1.PodFailed || failed.Status.Reason != "NodeLost" {
			t.Errorf("a bare pod: on %s, %s %s", failed.Spec.NodeName, failed.Status.Phase, failed.Status.Reason)
		}
		if got := w.Commit(command.Change{Op: command.Status, Key: api.KeyOf(bare), Object: bare}); got.Results[0].Err == nil {
			t.Error("a stale status update of the failed pod was accepted")
		}

		w.Speak("n1")
		reportReady(w, "n1", corev1.ConditionTrue)
		w.Advance(2 * time.Second)
		w.Advance(2 * time.Second)
		if n := w.Get(api.Key{Resource: "nodes", Name: "n1"}).(*corev1.Node); len(n.Spec.Taints) > 0 || len(n.Annotations) > 0 {
			t.Errorf("the recovered node has the taints %v and annotations %v, want none", n.Spec.Taints, n.Annotations)
		}
		if got, want := podNodes(w, "web"), "n2 n2"; got != want {
			t.Errorf("after n1 has recovered: %q, want %q", got, want)
		}
	})
}

func condition(w *controltest.World, p *corev1.Pod, kind corev1.PodConditionType) corev1.PodCondition {
	w.T.Helper()
	for _, c := range w.Get(api.KeyOf(p)).(*corev1.Pod).Status.Conditions {
		if c.Type == kind {
			return c
		}
	}
	return corev1.PodCondition{}
}

// tolerate adds a NoExecute toleration. Negative seconds mean forever.
func tolerate(key string, seconds int64) func(*corev1.PodTemplateSpec) {
	return func(p *corev1.PodTemplateSpec) {
		p.Spec.Tolerations = []corev1.Toleration{{Key: key, Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute, TolerationSeconds: &seconds}}
		if seconds < 0 {
			p.Spec.Tolerations[0].TolerationSeconds = nil
		}
	}
}

// withZeroToleration lets p leave an unreachable node immediately.
func withZeroToleration(p *corev1.Pod) *corev1.Pod {
	p.Spec.Tolerations = []corev1.Toleration{{Key: corev1.TaintNodeUnreachable, Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute, TolerationSeconds: new(int64)}}
	return p
}

// atMostOnce marks a pod that must never run twice. It is replaced only after it has stopped, or its node's lease
// has expired.
func atMostOnce(p *corev1.PodTemplateSpec) {
	p.Annotations = map[string]string{api.AtMostOnceAnnotation: "true"}
}

// Each step advances the time further. want lists the nodes of plain, minute, ever and once.
func TestTolerationsDelayEviction(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		addReadyNodes(w, "n1")
		w.Create(replicaSet("plain", 1, nil))
		w.Create(replicaSet("minute", 1, tolerate(corev1.TaintNodeUnreachable, 60)))
		w.Create(replicaSet("ever", 1, tolerate(corev1.TaintNodeUnreachable, -1)))
		w.Create(replicaSet("once", 1, atMostOnce))
		addReadyNodes(w, "n2")
		w.Advance(time.Second)
		w.Silence("n1")
		for _, step := range []struct {
			after time.Duration
			want  string
		}{
			{8 * time.Second, "n2 n1 n1 n1"},
			{7 * time.Second, "n2 n1 n1 n1"}, // a lease lasts 15 s
			{6 * time.Second, "n2 n1 n1 n2"}, // plus a safety margin
			{40 * time.Second, "n2 n1 n1 n2"},
			{10 * time.Second, "n2 n2 n1 n2"},
			{time.Hour, "n2 n2 n1 n2"},
		} {
			w.Advance(step.after)
			if got := fmt.Sprint(podNodes(w, "plain"), " ", podNodes(w, "minute"), " ", podNodes(w, "ever"), " ", podNodes(w, "once")); got != step.want {
				t.Errorf("%v later: %q, want %q", step.after, got, step.want)
			}
		}
	})
}

// jobPod creates a pod of a Job on node n1.
func jobPod(w *controltest.World, name string, edit func(*corev1.PodTemplateSpec)) {
	job := w.Put(&batchv1.Job{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec: batchv1.JobSpec{Template: corev1.PodTemplateSpec{Spec: corev1.PodSpec{
			RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "c", Image: "app"}},
		}}},
	})
	pod := bound(name, "n1")
	template := corev1.PodTemplateSpec{Spec: pod.Spec}
	if edit != nil {
		edit(&template)
	}
	pod.Spec, pod.Annotations = template.Spec, template.Annotations
	pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(job, batchv1.SchemeGroupVersion.WithKind("Job"))}
	w.Create(pod)
}

// notEvicted lists the pods that exist and are not terminating.
func notEvicted(w *controltest.World) string {
	var names []string
	for _, p := range controltest.List[*corev1.Pod](w, "pods", "default") {
		if p.DeletionTimestamp == nil {
			names = append(names, p.Name)
		}
	}
	return strings.Join(names, " ")
}

func TestJobPodsWaitFiveMinutesForTheirNode(t *testing.T) {
	for taint, fail := range map[string]func(*controltest.World){
		corev1.TaintNodeUnreachable: func(w *controltest.World) { w.Silence("n1") },
		corev1.TaintNodeNotReady:    func(w *controltest.World) { reportReady(w, "n1", corev1.ConditionFalse) },
	} {
		t.Run(taint, func(t *testing.T) {
			runInBothActorModes(t, func(w *controltest.World) {
				addReadyNodes(w, "n1", "n2")
				jobPod(w, "plain", nil)
				jobPod(w, "impatient", tolerate(taint, 10))
				jobPod(w, "once", atMostOnce)
				w.Advance(time.Second)
				fail(w)
				w.Advance(295 * time.Second)
				if got := notEvicted(w); got != "plain" {
					t.Errorf("after 295 s: pods %q remain, want only plain", got)
				}
				w.Advance(15 * time.Second)
				if got := notEvicted(w); got != "" {
					t.Errorf("after 310 s: pods %q remain, want none", got)
				}
			})
		})
	}
}

func TestAtMostOncePodIsReplacedAfterTermination(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		addReadyNodes(w, "n1")
		w.Create(replicaSet("web", 1, nil))
		w.Create(replicaSet("once", 1, atMostOnce))
		w.Create(replicaSet("brief", 1, func(p *corev1.PodTemplateSpec) {
			atMostOnce(p)
			p.Spec.TerminationGracePeriodSeconds = new(int64)
		}))
		addReadyNodes(w, "n2")
		controltest.Update(w, api.Key{Resource: "nodes", Name: "n1"}, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		old := controltest.List[*corev1.Pod](w, "pods", "default")
		for _, p := range old { // as a drain does
			w.Delete(api.KeyOf(p))
		}
		w.Advance(5 * time.Second)
		if got, want := podNodes(w, "web")+", "+podNodes(w, "once")+", "+podNodes(w, "brief"), "n1 n2, n1, n1"; got != want {
			t.Errorf("while the pods terminate: %q, want %q", got, want)
		}
		for _, p := range old {
			w.Must(command.Change{Op: command.Delete, Key: api.KeyOf(p)})
		}
		if got, want := podNodes(w, "web")+", "+podNodes(w, "once")+", "+podNodes(w, "brief"), "n2, n2, n2"; got != want {
			t.Errorf("after the pods have terminated: %q, want %q", got, want)
		}
	})
}

func TestOutOfServiceTaintEvictsAllPods(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		addReadyNodes(w, "n1")
		w.Create(replicaSet("ever", 1, tolerate(corev1.TaintNodeUnreachable, -1)))
		w.Create(replicaSet("once", 1, atMostOnce))
		jobPod(w, "job", nil)
		addReadyNodes(w, "n2")
		off := func(n *corev1.Node) {
			n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: corev1.TaintNodeOutOfService, Value: "nodeshutdown", Effect: corev1.TaintEffectNoExecute})
		}
		w.Silence("n1")
		w.Advance(7 * time.Second)
		if got, want := podNodes(w, "ever")+" "+podNodes(w, "once"), "n1 n1"; got != want {
			t.Fatalf("before the out-of-service taint: %q, want %q", got, want)
		}
		controltest.Update(w, api.Key{Resource: "nodes", Name: "n1"}, off)
		w.Advance(time.Second)
		if got, want := podNodes(w, "ever")+" "+podNodes(w, "once"), "n2 n2"; got != want {
			t.Errorf("after it: %q, want %q", got, want)
		}
		if w.Get(podKey("job")) != nil {
			t.Error("a Job's pod still waits for a node that is out of service")
		}
	})
}

func TestPodsOnNotReadyNodeAreEvictedGracefully(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		addReadyNodes(w, "n1")
		w.Create(replicaSet("web", 1, nil))
		bare := w.Create(bound("bare", "n1")).(*corev1.Pod)
		addReadyNodes(w, "n2")
		reportReady(w, "n1", corev1.ConditionFalse)
		w.Advance(25 * time.Second)
		if got := podNodes(w, "web"); got != "n1" {
			t.Errorf("for less than half a minute: %q, want n1", got)
		}
		w.Advance(6 * time.Second)
		if got, want := podNodes(w, "web"), "n1 n2"; got != want {
			t.Errorf("afterwards: %q, want %q", got, want)
		}
		for _, p := range controltest.List[*corev1.Pod](w, "pods", "default") {
			if p.Spec.NodeName == "n1" && p.Name != "bare" && (p.DeletionTimestamp == nil || *p.DeletionGracePeriodSeconds != 30) {
				t.Errorf("want graceful termination on a reachable node, got deletion at %v with grace period %v", p.DeletionTimestamp, p.DeletionGracePeriodSeconds)
			}
			if c := condition(w, p, corev1.DisruptionTarget); (c.Reason == "DeletionByTaintManager") != (p.DeletionTimestamp != nil) {
				t.Errorf("%s, deleted %v, has the condition %+v", p.Name, p.DeletionTimestamp, c)
			}
		}
		if p := w.Get(api.KeyOf(bare)).(*corev1.Pod); p.DeletionTimestamp != nil || p.Status.Phase == corev1.PodFailed {
			t.Errorf("a bare pod must not be evicted: deleted %v, phase %s", p.DeletionTimestamp, p.Status.Phase)
		}
	})
}

func TestNoExecuteTaintEvictsPods(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		addReadyNodes(w, "n1")
		w.Create(replicaSet("web", 1, nil))
		w.Create(replicaSet("short", 1, tolerate("maintenance", 20)))
		addReadyNodes(w, "n2")
		controltest.Update(w, api.Key{Resource: "nodes", Name: "n1"}, func(n *corev1.Node) {
			n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: "maintenance", Effect: corev1.TaintEffectNoExecute})
		})
		w.Advance(time.Second)
		if got, want := podNodes(w, "web")+", "+podNodes(w, "short"), "n1 n2, n1"; got != want {
			t.Errorf("right after the taint: %q, want %q", got, want)
		}
		w.Advance(20 * time.Second)
		if got := podNodes(w, "short"); !strings.Contains(got, "n1 n") {
			t.Errorf("after its toleration: %q", got)
		}
	})
}

func TestNoExecuteTaintEvictsPodWithoutGracePeriod(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		addReadyNodes(w, "n1")
		at := bound("a", "n1")
		at.Spec.TerminationGracePeriodSeconds = new(int64)
		w.Create(at)
		controltest.Update(w, api.Key{Resource: "nodes", Name: "n1"}, func(n *corev1.Node) {
			n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: "maintenance", Effect: corev1.TaintEffectNoExecute})
		})
		if w.Get(podKey("a")) != nil {
			t.Error("the pod was not evicted")
		}
		if got, want := w.Reasons("default", "a"), []string{"TaintManagerEviction×1"}; !slices.Equal(got, want) {
			t.Errorf("events: %v, want %v", got, want)
		}
	})
}

// When many nodes fail together, the network is the likelier cause, so eviction waits five minutes.
func TestMassFailureDelaysEviction(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		addReadyNodes(w, "n1", "n2", "n3")
		w.Create(replicaSet("web", 3, nil))
		addReadyNodes(w, "n4", "n5")
		w.Advance(time.Second)
		w.Silence("n1", "n2", "n3")
		w.Advance(4 * time.Minute)
		if got, want := podNodes(w, "web"), "n1 n2 n3"; got != want {
			t.Errorf("for less than five minutes: %q, want %q", got, want)
		}
		for _, n := range []string{"n1", "n2", "n3"} {
			if taints := w.Get(api.Key{Resource: "nodes", Name: n}).(*corev1.Node).Spec.Taints; len(taints) != 1 || taints[0].Effect != corev1.TaintEffectNoSchedule {
				t.Errorf("taints of %s: %v", n, taints)
			}
		}
		w.Advance(70 * time.Second)
		if got := podNodes(w, "web"); strings.ContainsAny(got, "123") {
			t.Errorf("afterwards: %q", got)
		}
	})
}

// The liveness actor tracks heartbeats. After its restart (w.Fail), every node gets the full 4 s again.
func TestLivenessRestartResetsFailureTimeout(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		addReadyNodes(w, "n1")
		w.Create(replicaSet("web", 1, nil))
		addReadyNodes(w, "n2")
		w.Silence("n1")
		w.Advance(3 * time.Second)
		w.Fail("control/controllers/liveness")
		w.Advance(3 * time.Second)
		if got := podNodes(w, "web"); got != "n1" {
			t.Errorf("three seconds after the restart: %q, want n1", got)
		}
		w.Advance(5 * time.Second)
		if got := podNodes(w, "web"); got != "n2" {
			t.Errorf("eight seconds after it: %q, want n2", got)
		}
	})
}
