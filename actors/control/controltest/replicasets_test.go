package controltest_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/control/replicasets"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

// controltest.Run starts the leader's controllers without nodes, so no pod becomes ready. Each write returns after the
// controllers have reacted.

func replicaSetSelecting(name string, n int32, selector metav1.LabelSelector) *appsv1.ReplicaSet {
	return &appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec: appsv1.ReplicaSetSpec{Replicas: &n, Selector: &selector, Template: corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": "web", "set": name}},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "nginx"}}, TerminationGracePeriodSeconds: new(int64(30))},
		}},
	}
}

// selectorForSets selects app=web with the label "set" in names.
func selectorForSets(names ...string) metav1.LabelSelector {
	return metav1.LabelSelector{
		MatchLabels:      map[string]string{"app": "web"},
		MatchExpressions: []metav1.LabelSelectorRequirement{{Key: "set", Operator: metav1.LabelSelectorOpIn, Values: names}},
	}
}

func replicaSetKey(name string) api.Key {
	return api.KeyOf(replicaSetSelecting(name, 0, selectorForSets()))
}

func TestReplicaSetMaintainsReplicasWithSetBasedSelector(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(replicaSetSelecting("web", 3, selectorForSets("web", "adopted")))
		names := w.Names("pods", "default")
		if len(names) != 3 {
			t.Fatalf("pods: %v, want 3", names)
		}
		w.Delete(podKey(names[0]))
		if now := w.Names("pods", "default"); len(now) != 3 || slices.Contains(now, names[0]) {
			t.Errorf("a deleted pod was not replaced: %v, then %v", names, now)
		}
		rs := w.Get(replicaSetKey("web")).(*appsv1.ReplicaSet)
		if s := rs.Status; s.Replicas != 3 || s.FullyLabeledReplicas != 3 || s.ReadyReplicas != 0 || s.ObservedGeneration != rs.Generation || *s.TerminatingReplicas != 0 {
			t.Errorf("status: %+v", s)
		}
	})
}

func TestReplicaSetAdoptsBySelector(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		rs := replicaSetSelecting("web", 3, selectorForSets("web", "adopted"))
		w.Create(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "orphan", Labels: map[string]string{"app": "web", "set": "adopted"}},
			Spec:       rs.Spec.Template.Spec,
		})
		w.Create(rs)
		if owner := metav1.GetControllerOf(w.Get(podKey("orphan"))); owner == nil || owner.Kind != "ReplicaSet" || owner.APIVersion != "apps/v1" {
			t.Errorf("the orphan's owner: %+v", owner)
		}
		// The adopted pod counts as a replica, but lacks the template's label set=web.
		if s := w.Get(replicaSetKey("web")).(*appsv1.ReplicaSet).Status; s.Replicas != 3 || s.FullyLabeledReplicas != 2 {
			t.Errorf("status: %+v", s)
		}
	})
}

// As in Kubernetes, the pods are deleted with the ReplicaSet even if their labels change.
func TestTerminatingReplicaSetReleasesNoPods(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		rs := replicaSetSelecting("web", 1, selectorForSets("web"))
		rs.Finalizers = []string{"example.com/hold"}
		w.Create(rs)
		w.Delete(replicaSetKey("web"))
		name := w.Names("pods", "default")[0]
		controltest.Update(w, podKey(name), func(p *corev1.Pod) { p.Labels["set"] = "another" })
		if owner := metav1.GetControllerOf(w.Get(podKey(name))); owner == nil {
			t.Error("the pod was released")
		}
		controltest.Update(w, replicaSetKey("web"), func(rs *appsv1.ReplicaSet) { rs.Finalizers = nil })
		w.Must(command.Change{Op: command.Delete, Key: replicaSetKey("web")})
		w.Advance(time.Minute)
		if left := w.Names("pods", "default"); len(left) > 0 {
			t.Errorf("left: %v, want none", left)
		}
	})
}

func TestReplicaSetAndRCMayShareAName(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		rs := replicaSetSelecting("web", 2, selectorForSets("web"))
		w.Create(rs)
		w.Create(&corev1.ReplicationController{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
			Spec: corev1.ReplicationControllerSpec{Replicas: new(int32(1)), Template: &corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": "other"}}, Spec: rs.Spec.Template.Spec,
			}},
		})
		if names := w.Names("pods", "default"); len(names) != 3 {
			t.Fatalf("pods: %v, want 3", names)
		}
		w.Delete(replicaSetKey("web"))
		if names := w.Names("pods", "default"); len(names) != 1 {
			t.Errorf("after the replica set was deleted: %v, want 1", names)
		}
	})
}

func TestTerminatingReplicasAreCounted(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}})
		bound := replicaSetSelecting("web", 1, selectorForSets("web"))
		bound.Spec.Template.Spec.NodeName = "n" // so that the pod stays Terminating
		w.Create(bound)
		w.Delete(podKey(w.Names("pods", "default")[0]))
		if s := w.Get(replicaSetKey("web")).(*appsv1.ReplicaSet).Status; s.Replicas != 1 || *s.TerminatingReplicas != 1 {
			t.Errorf("status: %+v", s)
		}
	})
}

// The pods of another ReplicaSet with the same owner count toward a node's load.
func TestScaleDownPrefersTheFullerNode(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		for _, n := range []string{"m", "n"} {
			w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: n}})
		}
		owner := w.Create(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "owner"}})
		ref := []metav1.OwnerReference{*metav1.NewControllerRef(owner, corev1.SchemeGroupVersion.WithKind("ConfigMap"))}
		other := replicaSetSelecting("other", 2, selectorForSets("other"))
		other.OwnerReferences, other.Spec.Template.Spec.NodeName = ref, "m"
		w.Create(other)
		for i, n := range []string{"n", "m"} {
			p := &corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: []string{"a", "b"}[i], Labels: map[string]string{"app": "web", "set": "web"}},
				Spec:       corev1.PodSpec{NodeName: n, Containers: []corev1.Container{{Name: "c", Image: "nginx"}}},
			}
			w.Create(p)
		}
		mine := replicaSetSelecting("web", 2, selectorForSets("web"))
		mine.OwnerReferences = ref
		w.Create(mine)
		controltest.Update(w, replicaSetKey("web"), func(rs *appsv1.ReplicaSet) { rs.Spec.Replicas = new(int32(1)) })
		for name, want := range map[string]bool{"a": true, "b": false} {
			p := w.Get(podKey(name))
			if there := p != nil && p.GetDeletionTimestamp() == nil; there != want {
				t.Errorf("%s stayed: %t", name, there)
			}
		}
	})
}

func TestRejectedPodSetsReplicaFailure(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(replicaSetSelecting("web", 1, selectorForSets("web")))
		rs := controltest.Update(w, replicaSetKey("web"), func(rs *appsv1.ReplicaSet) {
			rs.Spec.Replicas = new(int32(2))
			rs.Spec.Template.Spec.Containers[0].Image = "" // bypasses the API server's validation
		})
		c := w.Get(replicaSetKey("web")).(*appsv1.ReplicaSet).Status.Conditions
		if len(c) != 1 || c[0].Type != appsv1.ReplicaSetReplicaFailure || c[0].Reason != "FailedCreate" {
			t.Fatalf("conditions: %+v", c)
		}
		w.Advance(40 * time.Minute) // an event is kept for an hour
		// The Event of a lasting failure is repeated every 30 minutes, so its count is now 2.
		if got := w.Reasons("default", "web"); !slices.Contains(got, "FailedCreate×2") {
			t.Errorf("events: %v", got)
		}
		rs = rs.DeepCopy()
		rs.Spec.Replicas = new(int32(1))
		w.Must(command.Change{Op: command.Update, Key: replicaSetKey("web"), Object: rs})
		w.Advance(2 * time.Second)
		if s := w.Get(replicaSetKey("web")).(*appsv1.ReplicaSet).Status; len(s.Conditions) != 0 || s.Replicas != 1 {
			t.Errorf("status once the second pod is not wanted: %+v", s)
		}
		rs = rs.DeepCopy()
		rs.Spec.Replicas = new(int32(2))
		w.Must(command.Change{Op: command.Update, Key: replicaSetKey("web"), Object: rs})
		if c := w.Get(replicaSetKey("web")).(*appsv1.ReplicaSet).Status.Conditions; len(c) != 1 {
			t.Errorf("conditions once it is wanted again: %+v", c)
		}
		rs = rs.DeepCopy()
		rs.Spec.Template.Spec.Containers[0].Image = "nginx"
		w.Must(command.Change{Op: command.Update, Key: replicaSetKey("web"), Object: rs})
		w.Advance(2 * time.Second)
		if s := w.Get(replicaSetKey("web")).(*appsv1.ReplicaSet).Status; len(s.Conditions) != 0 || s.Replicas != 2 {
			t.Errorf("status: %+v", s)
		}
	})
}

// As with client-go's aggregation, similar Events are combined from the tenth on, until ten minutes pass without
// one.
func TestEventsOfManyPodsAreCombined(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		expectEvents := func(wantOwn int, wantCombined int32) {
			t.Helper()
			own, combined := 0, int32(0)
			for _, e := range controltest.List[*corev1.Event](w, "events", "default") {
				if strings.HasPrefix(e.Message, "Created pod: web-") {
					own++
				} else if strings.HasPrefix(e.Message, "(combined from similar events): Created pod: web-") && e.Reason == "SuccessfulCreate" {
					combined += e.Count
				}
			}
			if own != wantOwn || combined != wantCombined {
				t.Errorf("%d events of their own and %d combined, want %d and %d", own, combined, wantOwn, wantCombined)
			}
		}
		scale := func(n int32) {
			controltest.Update(w, replicaSetKey("web"), func(rs *appsv1.ReplicaSet) { rs.Spec.Replicas = &n })
		}
		w.Create(replicaSetSelecting("web", 5, selectorForSets("web")))
		expectEvents(5, 0)
		scale(20)
		expectEvents(9, 11)
		scale(21)
		expectEvents(9, 12)
		w.Advance(11 * time.Minute)
		scale(23)
		expectEvents(11, 12)
	})
}

func TestNewOrRelabeledPodIsAdopted(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		rs := replicaSetSelecting("web", 1, selectorForSets("web"))
		w.Create(rs)
		orphan := func(name string, labels map[string]string) {
			w.Create(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, Labels: labels}, Spec: rs.Spec.Template.Spec})
		}
		unowned := func(name string) bool {
			p := w.Get(podKey(name))
			return p != nil && metav1.GetControllerOf(p) == nil
		}
		orphan("early", rs.Spec.Template.Labels)
		orphan("late", map[string]string{"app": "web"})
		if unowned("early") || !unowned("late") {
			t.Fatalf("unowned: the selected pod %t, the other %t; want false and true", unowned("early"), unowned("late"))
		}
		controltest.Update(w, podKey("late"), func(p *corev1.Pod) { p.Labels["set"] = "web" })
		if unowned("late") {
			t.Error("the relabeled pod was not adopted")
		}
	})
}

// Four rejections give a back-off of 8 s. Nothing changes meanwhile, so only a timer can end it.
func TestPodsThatTheirNodeRejectedAreReplacedAfterABackOff(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(replicaSetSelecting("web", 4, selectorForSets("web")))
		var rejections []command.Change
		for _, pod := range controltest.List[*corev1.Pod](w, "pods", "default") {
			pod = pod.DeepCopy()
			pod.Status = corev1.PodStatus{Phase: corev1.PodFailed, Reason: "OutOfcpu"}
			rejections = append(rejections, command.Change{Op: command.Status, Key: api.KeyOf(pod), Object: pod})
		}
		w.Commit(rejections...)
		for _, want := range []int32{0, 4} {
			w.Advance(5 * time.Second)
			if got := w.Get(replicaSetKey("web")).(*appsv1.ReplicaSet).Status.Replicas; got != want {
				t.Errorf("got %d replicas, want %d", got, want)
			}
		}
	})
}

func TestWhyFollowsAReplicaSetUntilItsDeletion(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		key := replicaSetKey("web")
		expectWhy := func(want string) {
			t.Helper()
			if got := w.Why(key); !strings.Contains(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}})
		rs := replicaSetSelecting("web", 1, selectorForSets("web"))
		rs.Finalizers, rs.Spec.MinReadySeconds, rs.Spec.Template.Spec.NodeName = []string{"example.com/hold"}, 10, "n"
		w.Create(rs)
		pod := controltest.List[*corev1.Pod](w, "pods", "default")[0]
		setContainerStatus(w, pod, corev1.ConditionTrue, corev1.ContainerStatus{Name: "c", Ready: true})
		expectWhy("must stay ready for 10s")
		w.Advance(10 * time.Second)
		expectWhy("is complete")
		controltest.Update(w, key, func(rs *appsv1.ReplicaSet) { rs.Spec.Replicas = new(int32) })
		expectWhy("has terminating pods")
		expectWhy(pod.Name)
		w.Must(command.Change{Op: command.Delete, Key: api.KeyOf(pod)})
		expectWhy("is scaled to zero")
		w.Delete(key)
		expectWhy("example.com/hold")
	})
}

// An actor can get messages between the deletion of its object and its own stop.
func TestTheActorOfADeletedReplicaSetDoesNothing(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		key := replicaSetKey("deleted")
		decider := replicasets.New(w.Journal.Hub(), key)(nil)
		if d := decider.Decide(time.Now()); len(d.Changes) > 0 {
			t.Errorf("got the changes %v, want none", d.Changes)
		}
		if r := decider.(reconcile.Explainer).Explain(key, time.Now()); r != nil {
			t.Errorf("got the reason %v, want none", r)
		}
	})
}

func TestReplicaFailureKeepsItsTransitionTimeWhenItsMessageChanges(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(replicaSetSelecting("web", 0, selectorForSets("web")))
		failWith := func(invalid corev1.Container) appsv1.ReplicaSetCondition {
			controltest.Update(w, replicaSetKey("web"), func(rs *appsv1.ReplicaSet) {
				rs.Spec.Replicas, rs.Spec.Template.Spec.Containers[0] = new(int32(1)), invalid
			})
			w.Advance(time.Minute)
			return w.Get(replicaSetKey("web")).(*appsv1.ReplicaSet).Status.Conditions[0]
		}
		first, second := failWith(corev1.Container{Name: "c"}), failWith(corev1.Container{Image: "nginx"})
		if first.Message == second.Message || !first.LastTransitionTime.Equal(&second.LastTransitionTime) {
			t.Errorf("got %+v and then %+v, want another message with the same time", first, second)
		}
	})
}
