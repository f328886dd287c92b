package controltest_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

// controltest.Run starts the leader's controllers in virtual time, and each write returns after they have reacted. No
// node runs pods, so a pod stays unready until makeImageReady. Events are written as "REASON×COUNT".

// deployment returns the Deployment web with n replicas, maxSurge 1 and maxUnavailable 0.
func deployment(n int32, image string) *appsv1.Deployment {
	return &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
		Spec: appsv1.DeploymentSpec{
			Replicas: &n, Selector: &metav1.LabelSelector{MatchLabels: webLabels},
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: webLabels},
				Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: image}}},
			},
			Strategy: appsv1.DeploymentStrategy{RollingUpdate: &appsv1.RollingUpdateDeployment{
				MaxSurge: new(intstr.FromInt32(1)), MaxUnavailable: new(intstr.FromInt32(0)),
			}},
		},
	}
}

var deploymentKey = api.Key{Resource: "deployments.apps", Namespace: "default", Name: "web"}

func updateDeployment(w *controltest.World, what func(*appsv1.Deployment)) {
	controltest.Update(w, deploymentKey, func(d *appsv1.Deployment) {
		what(d)
		d.Generation++
	})
}

func setImage(w *controltest.World, image string) {
	updateDeployment(w, func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = image })
}

// podsByImage counts the pods by their image.
func podsByImage(w *controltest.World) map[string]int {
	counts := map[string]int{}
	for _, p := range controltest.List[*corev1.Pod](w, "pods", "default") {
		counts[p.Spec.Containers[0].Image]++
	}
	return counts
}

// makeImageReady makes the pods with an image ready, as long as there are any that are not.
func makeImageReady(w *controltest.World, image string) {
	for again := true; again; {
		again = false
		for _, p := range controltest.List[*corev1.Pod](w, "pods", "default") {
			if p.Spec.Containers[0].Image != image || p.Status.Phase == corev1.PodRunning {
				continue
			}
			p = p.DeepCopy()
			p.Status.Phase = corev1.PodRunning
			p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.NewTime(time.Now())}}
			if w.Commit(command.Change{Op: command.Status, Key: api.KeyOf(p), Object: p}).Results[0].Err == nil {
				again = true
			}
		}
		w.Advance(time.Second)
	}
}

func getDeployment(w *controltest.World) *appsv1.Deployment {
	return w.Get(deploymentKey).(*appsv1.Deployment)
}

func deploymentConditions(w *controltest.World) map[string]string {
	all := map[string]string{}
	for _, c := range getDeployment(w).Status.Conditions {
		all[string(c.Type)] = string(c.Status) + " " + c.Reason
	}
	return all
}

func wantCounts(t *testing.T, what string, got, want map[string]int) {
	t.Helper()
	if !maps.Equal(got, want) {
		t.Errorf("%s: %v, want %v", what, got, want)
	}
}

func TestDeploymentRollsOutAndBack(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(deployment(3, "a"))
		wantCounts(t, "created", podsByImage(w), map[string]int{"a": 3})
		if c := deploymentConditions(w); c["Available"] != "False MinimumReplicasUnavailable" || c["Progressing"] != "True ReplicaSetUpdated" {
			t.Errorf("not ready: %v", c)
		}
		makeImageReady(w, "a")
		if c := deploymentConditions(w); c["Available"] != "True MinimumReplicasAvailable" || c["Progressing"] != "True NewReplicaSetAvailable" {
			t.Errorf("ready: %v", c)
		}
		first := w.Names("replicasets.apps", "default")
		setImage(w, "b")
		wantCounts(t, "one surge pod", podsByImage(w), map[string]int{"a": 3, "b": 1})
		makeImageReady(w, "b")
		wantCounts(t, "rolled", podsByImage(w), map[string]int{"b": 3})
		d := getDeployment(w)
		if s := d.Status; s.ObservedGeneration != d.Generation || s.Replicas != 3 || s.UpdatedReplicas != 3 || s.AvailableReplicas != 3 || s.UnavailableReplicas != 0 || *s.TerminatingReplicas != 0 {
			t.Errorf("status: %+v, generation %d", s, d.Generation)
		}
		if r := d.Annotations["deployment.kubernetes.io/revision"]; r != "2" {
			t.Errorf("revision %s, want 2", r)
		}
		setImage(w, "a")
		makeImageReady(w, "a")
		wantCounts(t, "rolled back", podsByImage(w), map[string]int{"a": 3})
		sets := w.Names("replicasets.apps", "default")
		if len(sets) != 2 || !slices.Contains(sets, first[0]) || getDeployment(w).Annotations["deployment.kubernetes.io/revision"] != "3" {
			t.Errorf("replica sets %v, the first was %v; %v", sets, first, getDeployment(w).Annotations)
		}
		reasons := w.Reasons("default", "web")
		// The creation scales once, and the first rollout three times up and three times down.
		if n := len(slices.DeleteFunc(reasons, func(r string) bool { return !strings.HasPrefix(r, "ScalingReplicaSet×") })); n < 7 {
			t.Errorf("events: %v", reasons)
		}
	})
}

func TestABrokenRolloutKeepsItsLimitsAndExceedsItsDeadline(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		d := deployment(4, "a")
		d.Spec.ProgressDeadlineSeconds = new(int32(30))
		d.Spec.Strategy.RollingUpdate.MaxUnavailable = new(intstr.FromInt32(1))
		w.Create(d)
		makeImageReady(w, "a")
		setImage(w, "broken")
		w.Advance(29 * time.Second)
		// Of 4 replicas, at least 3 must be available, and at most 5 pods may exist.
		wantCounts(t, "at maxSurge and maxUnavailable", podsByImage(w), map[string]int{"a": 3, "broken": 2})
		if c := deploymentConditions(w); c["Progressing"] != "True ReplicaSetUpdated" || c["Available"] != "True MinimumReplicasAvailable" {
			t.Errorf("before the deadline: %v", c)
		}
		w.Advance(3 * time.Second)
		if c := deploymentConditions(w); c["Progressing"] != "False ProgressDeadlineExceeded" || c["Available"] != "True MinimumReplicasAvailable" {
			t.Errorf("after the deadline: %v", c)
		}
		w.Advance(time.Hour)
		wantCounts(t, "an hour later", podsByImage(w), map[string]int{"a": 3, "broken": 2})
		setImage(w, "a")
		makeImageReady(w, "a")
		wantCounts(t, "rolled back", podsByImage(w), map[string]int{"a": 4})
		if c := deploymentConditions(w); c["Progressing"] != "True NewReplicaSetAvailable" {
			t.Errorf("rolled back: %v", c)
		}
	})
}

func TestRecreatedPodsComeAfterTheOld(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}})
		d := deployment(2, "a")
		d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
		d.Spec.Template.Spec.NodeName = "n" // so that the pods stay Terminating
		w.Create(d)
		makeImageReady(w, "a")
		old := controltest.List[*corev1.Pod](w, "pods", "default")
		setImage(w, "b")
		w.Advance(time.Minute)
		wantCounts(t, "while the old ones stop", podsByImage(w), map[string]int{"a": 2})
		w.Must(command.Change{Op: command.Delete, Key: api.KeyOf(old[0])})
		wantCounts(t, "while one of them stops", podsByImage(w), map[string]int{"a": 1})
		w.Must(command.Change{Op: command.Delete, Key: api.KeyOf(old[1])})
		wantCounts(t, "after them", podsByImage(w), map[string]int{"b": 2})
	})
}

func TestPausedChangesComeTogether(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(deployment(2, "a"))
		makeImageReady(w, "a")
		updateDeployment(w, func(d *appsv1.Deployment) { d.Spec.Paused = true })
		setImage(w, "b")
		setImage(w, "c")
		w.Advance(time.Hour)
		wantCounts(t, "paused", podsByImage(w), map[string]int{"a": 2})
		if c := deploymentConditions(w); c["Progressing"] != "Unknown DeploymentPaused" {
			t.Errorf("paused: %v", c)
		}
		updateDeployment(w, func(d *appsv1.Deployment) { d.Spec.Replicas = new(int32(3)) })
		wantCounts(t, "paused and scaled", podsByImage(w), map[string]int{"a": 3})
		makeImageReady(w, "a")
		updateDeployment(w, func(d *appsv1.Deployment) { d.Spec.Paused = false })
		makeImageReady(w, "c")
		wantCounts(t, "resumed", podsByImage(w), map[string]int{"c": 3})
		if n := len(w.Names("replicasets.apps", "default")); n != 2 {
			t.Errorf("%d replica sets, though b was never rolled out, want 2", n)
		}
	})
}

func TestScaledAmidARollout(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		d := deployment(10, "a")
		d.Spec.Strategy.RollingUpdate = &appsv1.RollingUpdateDeployment{MaxSurge: new(intstr.FromInt32(3)), MaxUnavailable: new(intstr.FromInt32(2))}
		w.Create(d)
		makeImageReady(w, "a")
		setImage(w, "broken")
		wantCounts(t, "the example of Kubernetes' documentation", podsByImage(w), map[string]int{"a": 8, "broken": 5})
		updateDeployment(w, func(d *appsv1.Deployment) { d.Spec.Replicas = new(int32(15)) })
		makeImageReady(w, "a")
		// 15 replicas and a surge of 3 allow 18 pods, which are divided in the ratio 8 to 5.
		wantCounts(t, "scaled in proportion", podsByImage(w), map[string]int{"a": 11, "broken": 7})
	})
}

// The images v0 to v5 are the revisions 1 to 6. The current ReplicaSet and two old ones remain.
func TestTheHistoryIsLimited(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		d := deployment(1, "v0")
		d.Spec.RevisionHistoryLimit = new(int32(2))
		w.Create(d)
		for v := range 5 {
			makeImageReady(w, fmt.Sprint("v", v))
			setImage(w, fmt.Sprint("v", v+1))
		}
		makeImageReady(w, "v5")
		var revisions []string
		for _, rs := range controltest.List[*appsv1.ReplicaSet](w, "replicasets.apps", "default") {
			revisions = append(revisions, rs.Annotations["deployment.kubernetes.io/revision"])
		}
		if slices.Sort(revisions); !slices.Equal(revisions, []string{"4", "5", "6"}) {
			t.Errorf("revisions %v", revisions)
		}
	})
}

func TestAnOrphanIsAdopted(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		d := deployment(2, "a")
		w.Create(&appsv1.ReplicaSet{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "mine", Labels: webLabels},
			Spec:       appsv1.ReplicaSetSpec{Replicas: new(int32(1)), Selector: d.Spec.Selector, Template: d.Spec.Template},
		})
		w.Create(d)
		sets := controltest.List[*appsv1.ReplicaSet](w, "replicasets.apps", "default")
		if len(sets) != 1 || !metav1.IsControlledBy(sets[0], getDeployment(w)) || *sets[0].Spec.Replicas != 2 {
			t.Fatalf("replica sets: %+v", sets)
		}
		controltest.Update(w, api.KeyOf(sets[0]), func(rs *appsv1.ReplicaSet) { rs.Labels = nil })
		w.Advance(time.Second)
		if rs := w.Get(api.KeyOf(sets[0])); metav1.GetControllerOf(rs) != nil {
			t.Errorf("one that no longer matches is still owned: %v", rs.GetOwnerReferences())
		}
	})
}

func TestDeploymentSurvivesANameCollision(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(deployment(1, "a"))
		name := w.Names("replicasets.apps", "default")[0]
		w.Delete(deploymentKey)
		w.Advance(time.Second)
		if names := w.Names("replicasets.apps", "default"); len(names) != 0 {
			t.Fatalf("a deleted deployment leaves %v, want none", names)
		}
		other := map[string]string{"app": "other"}
		w.Create(&appsv1.ReplicaSet{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
			Spec: appsv1.ReplicaSetSpec{Replicas: new(int32(0)), Selector: &metav1.LabelSelector{MatchLabels: other}, Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: other}, Spec: deployment(1, "x").Spec.Template.Spec,
			}},
		})
		w.Create(deployment(1, "a"))
		wantCounts(t, "with a new hash", podsByImage(w), map[string]int{"a": 1})
		if c := getDeployment(w).Status.CollisionCount; c == nil || *c != 1 {
			t.Errorf("collisions: %v", c)
		}
	})
}

func TestARefusedReplicaSetIsACondition(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(deployment(1, "a"))
		makeImageReady(w, "a")
		setImage(w, "") // bypasses the API server's validation
		w.Advance(5 * time.Second)
		if c := deploymentConditions(w); c["Progressing"] != "False ReplicaSetCreateError" {
			t.Errorf("refused: %v", c)
		}
		if r := w.Reasons("default", "web"); !slices.Contains(r, "ReplicaSetCreateError×1") {
			t.Errorf("events: %v", r)
		}
		wantCounts(t, "refused", podsByImage(w), map[string]int{"a": 1})
		setImage(w, "b")
		makeImageReady(w, "b")
		wantCounts(t, "corrected", podsByImage(w), map[string]int{"b": 1})
		if c := deploymentConditions(w); c["Progressing"] != "True NewReplicaSetAvailable" {
			t.Errorf("corrected: %v", c)
		}
	})
}

// w.Fail restarts an actor: that of this Deployment, its supervisor, and the registry, which orders all writes.
func TestARestartAmidARolloutChangesNothing(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(deployment(3, "a"))
		makeImageReady(w, "a")
		setImage(w, "b")
		for _, path := range []string{"control/controllers/deployments/default.web", "control/controllers/deployments", "control/registry"} {
			w.Fail(path)
			w.Advance(time.Second)
			wantCounts(t, "after "+path+" failed", podsByImage(w), map[string]int{"a": 3, "b": 1})
		}
		makeImageReady(w, "b")
		wantCounts(t, "rolled", podsByImage(w), map[string]int{"b": 3})
	})
}
