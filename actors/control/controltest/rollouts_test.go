package controltest_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/rollouts"
)

// With annotations, a workload opts in to two features that Kubernetes lacks: the automatic rollback of a failed
// rollout, and a restart when its ConfigMaps or Secrets change. The tests play the nodes by writing pod statuses.
// w.Fail restarts the controller, and w.Why is the output of "troupe why".

const rolloutsPath = "control/controllers/rollouts"

var (
	rolloutKey    = api.Key{Resource: "deployments.apps", Namespace: "default", Name: "web"}
	rolloutLabels = map[string]string{"app": "web"}
)

func runRollouts(t *testing.T, body func(w *controltest.World)) {
	t.Helper()
	controltest.RunWith(t, actors.ControlDeps{Logs: func(_ context.Context, _ api.Key, container string, _ bool) (string, error) {
		return "starting " + container + "\npanic: no database\n", nil
	}}, body)
}

func rolloutTemplate(image string) corev1.PodTemplateSpec {
	return corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: rolloutLabels},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: image}}},
	}
}

// annotatedDeployment returns a Deployment of the image "good", with each annotation set to "true".
func annotatedDeployment(annotations ...string) *appsv1.Deployment {
	d := &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
		Spec:       appsv1.DeploymentSpec{Replicas: new(int32(2)), Selector: &metav1.LabelSelector{MatchLabels: rolloutLabels}, Template: rolloutTemplate("good")},
	}
	for _, name := range annotations {
		metav1.SetMetaDataAnnotation(&d.ObjectMeta, name, "true")
	}
	return d
}

func updateRollout(w *controltest.World, edit func(*appsv1.Deployment)) {
	controltest.Update(w, rolloutKey, func(d *appsv1.Deployment) {
		edit(d)
		d.Generation++
	})
	w.Advance(time.Second)
}

func rollOutImage(w *controltest.World, image string) {
	updateRollout(w, func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = image })
}

func imageOf(w *controltest.World, key api.Key) string {
	return rollouts.TemplateOf(w.Get(key)).Spec.Containers[0].Image
}

func setContainerStatus(w *controltest.World, pod *corev1.Pod, ready corev1.ConditionStatus, c corev1.ContainerStatus) {
	pod = pod.DeepCopy()
	pod.Status.Phase, pod.Status.ContainerStatuses = corev1.PodRunning, []corev1.ContainerStatus{c}
	pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: ready, LastTransitionTime: metav1.Now()}}
	w.Commit(command.Change{Op: command.Status, Key: api.KeyOf(pod), Object: pod})
}

// startPods makes the pods of an image ready until no new one appears.
func startPods(w *controltest.World, image string) {
	for again := true; again; {
		again = false
		for _, pod := range controltest.List[*corev1.Pod](w, "pods", "default") {
			if pod.Spec.Containers[0].Image == image && pod.Status.Phase != corev1.PodRunning {
				setContainerStatus(w, pod, corev1.ConditionTrue, corev1.ContainerStatus{Name: "c", Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.Now()}}})
				again = true
			}
		}
		w.Advance(time.Second)
	}
}

// crashPods reports the pods of an image as crashed. They have exited once more than they have restarted, and the third
// exit fails a rollout.
func crashPods(w *controltest.World, image string, restarts int32) {
	for _, pod := range controltest.List[*corev1.Pod](w, "pods", "default") {
		if pod.Spec.Containers[0].Image == image {
			setContainerStatus(w, pod, corev1.ConditionFalse, corev1.ContainerStatus{
				Name: "c", RestartCount: restarts, State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}},
				LastTerminationState: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 7, Reason: "Error"}},
			})
		}
	}
	w.Advance(time.Second)
}

func eventMessages(w *controltest.World, reason string) (messages []string) {
	for _, e := range controltest.List[*corev1.Event](w, "events", "default") {
		if e.Reason == reason {
			messages = append(messages, slices.Repeat([]string{e.Message}, int(e.Count))...)
		}
	}
	return messages
}

func expectEvent(w *controltest.World, reason string, parts ...string) {
	w.T.Helper()
	got := eventMessages(w, reason)
	if len(got) != 1 || slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(got[0], part) }) {
		w.T.Errorf("%s events: %q, want one with %q", reason, got, parts)
	}
}

func expectImage(w *controltest.World, want, when string) {
	w.T.Helper()
	if got := imageOf(w, rolloutKey); got != want {
		w.T.Fatalf("%s: the image is %q, want %q", when, got, want)
	}
}

func TestCrashingTemplateIsRolledBackOnce(t *testing.T) {
	runRollouts(t, func(w *controltest.World) {
		w.Create(annotatedDeployment(rollouts.RollbackAnnotation))
		startPods(w, "good")
		rollOutImage(w, "bad")
		crashPods(w, "bad", 1)
		expectImage(w, "bad", "after two exits")
		crashPods(w, "bad", 2)
		expectImage(w, "good", "after three exits")
		expectEvent(w, "RolledBack", "keeps crashing", "code 7", "panic: no database")
		d := w.Get(rolloutKey).(*appsv1.Deployment)
		if r := rollouts.RollbackOf(d); r == nil || r.Generation != d.Generation || strings.Contains(r.Cause, "panic") {
			t.Errorf("published rollback %+v at generation %d", r, d.Generation)
		}
		if d.Status.UpdatedReplicas != 2 || d.Status.Replicas != 2 || strings.Contains(fmt.Sprint(d.Status.Conditions), "ProgressDeadlineExceeded") {
			t.Errorf("status after the rollback: %+v", d.Status)
		}
		w.Fail(rolloutsPath)
		w.Advance(time.Second)
		if got := w.Why(rolloutKey); !strings.Contains(got, "was rolled back") || !strings.Contains(got, "panic: no database") {
			t.Errorf("why: %s", got)
		}

		updateRollout(w, func(d *appsv1.Deployment) { // as "replace" does it, without Troupe's annotations
			d.Annotations, d.Spec.Template.Spec.Containers[0].Image = annotatedDeployment(rollouts.RollbackAnnotation).Annotations, "bad"
		})
		crashPods(w, "bad", 5)
		w.Advance(time.Hour / 2)
		expectImage(w, "bad", "after the same template was applied again")
		expectEvent(w, "RollbackSkipped", "already rolled back once")

		rollOutImage(w, "worse")
		crashPods(w, "worse", 2)
		expectImage(w, "good", "after another failed template")
		rollOutImage(w, "fixed")
		startPods(w, "fixed")
		if got := w.Why(rolloutKey); rollouts.RollbackOf(w.Get(rolloutKey)) != nil || !strings.Contains(got, "is complete") {
			t.Errorf("after a fix: annotations %v, why: %s", w.Get(rolloutKey).GetAnnotations(), got)
		}
	})
}

// The cluster has no nodes, so the new pod cannot be scheduled. The progress deadline is the default of 10 minutes.
func TestDeadlineRollsBack(t *testing.T) {
	runRollouts(t, func(w *controltest.World) {
		w.Create(annotatedDeployment())
		startPods(w, "good")
		updateRollout(w, func(d *appsv1.Deployment) { // opts in together with the bad template
			d.Annotations[rollouts.RollbackAnnotation], d.Spec.Template.Spec.Containers[0].Image = "true", "slow"
		})
		w.Advance(9 * time.Minute)
		expectImage(w, "slow", "before the deadline")
		w.Advance(2 * time.Minute)
		expectImage(w, "good", "after the deadline")
		expectEvent(w, "RolledBack", "no progress for 10m0s", "cannot be scheduled")
		controltest.Update(w, rolloutKey, func(d *appsv1.Deployment) { delete(d.Annotations, rollouts.RolledBackAnnotation) })
		if got := w.Why(rolloutKey); !strings.Contains(got, "is complete") {
			t.Errorf("why after the annotation was removed: %s", got)
		}
	})
}

// A complete rollout is still rolled back if its pods crash within the first minute.
func TestProbation(t *testing.T) {
	for runs, want := range map[time.Duration]string{20 * time.Second: "good", 2 * time.Minute: "flaky"} {
		runRollouts(t, func(w *controltest.World) {
			d := annotatedDeployment(rollouts.RollbackAnnotation)
			d.Spec.RevisionHistoryLimit = new(int32)
			w.Create(d)
			startPods(w, "good")
			rollOutImage(w, "flaky")
			startPods(w, "flaky")
			w.Advance(runs)
			crashPods(w, "flaky", 2)
			expectImage(w, want, fmt.Sprintf("crashes after %s", runs))
		})
	}
}

func TestNoRollback(t *testing.T) {
	t.Run("first template", func(t *testing.T) {
		runRollouts(t, func(w *controltest.World) {
			w.Create(annotatedDeployment(rollouts.RollbackAnnotation))
			crashPods(w, "good", 4)
			expectEvent(w, "RollbackSkipped", "no earlier pod template")
		})
	})
	t.Run("paused", func(t *testing.T) {
		runRollouts(t, func(w *controltest.World) {
			w.Create(annotatedDeployment(rollouts.RollbackAnnotation))
			startPods(w, "good")
			rollOutImage(w, "bad")
			updateRollout(w, func(d *appsv1.Deployment) { d.Spec.Paused = true })
			crashPods(w, "bad", 4)
			expectImage(w, "bad", "while paused")
		})
	})
}

// The test plays the StatefulSet controller, which does not replace a pod that never became ready.
func TestStatefulSetRollbackDeletesTheStuckPod(t *testing.T) {
	runRollouts(t, func(w *controltest.World) {
		set := w.Put(&appsv1.StatefulSet{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "db", Generation: 2, Annotations: map[string]string{rollouts.RollbackAnnotation: "true", rollouts.DeadlineAnnotation: "30s"}},
			Spec:       appsv1.StatefulSetSpec{Replicas: new(int32(2)), Selector: &metav1.LabelSelector{MatchLabels: rolloutLabels}, Template: rolloutTemplate("bad")},
			Status:     appsv1.StatefulSetStatus{ObservedGeneration: 2, UpdateRevision: "bad"},
		})
		key, owner := api.KeyOf(set), []metav1.OwnerReference{*metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind("StatefulSet"))}
		for _, image := range []string{"good", "bad"} {
			meta := metav1.ObjectMeta{Namespace: "default", Name: image, OwnerReferences: owner, Labels: map[string]string{appsv1.ControllerRevisionHashLabelKey: image}}
			patch := fmt.Sprintf(`{"spec":{"template":{"$patch":"replace","spec":{"containers":[{"name":"c","image":%q}]}}}}`, image)
			w.Put(&appsv1.ControllerRevision{ObjectMeta: meta, Data: runtime.RawExtension{Raw: []byte(patch)}})
			w.Create(&corev1.Pod{ObjectMeta: meta, Spec: rolloutTemplate(image).Spec})
		}
		startPods(w, "good")
		w.Advance(time.Minute)
		if got := imageOf(w, key); got != "good" {
			t.Fatalf("the image is %q after the deadline, want good", got)
		}
		controltest.Update(w, key, func(s *appsv1.StatefulSet) {
			s.Status.ObservedGeneration, s.Status.UpdateRevision = s.Generation, "good"
		})
		if pods, want := w.Names("pods", "default"), []string{"good"}; !slices.Equal(pods, want) {
			t.Errorf("pods after the rollback: %v, want %v", pods, want)
		}
	})
}

var (
	settingsKey = api.Key{Resource: api.ConfigMaps, Namespace: "default", Name: "settings"}
	passwordKey = api.Key{Resource: api.Secrets, Namespace: "default", Name: "password"}
)

func deployWithConfig(w *controltest.World, annotations ...string) {
	w.Create(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: settingsKey.Name}, Data: map[string]string{"mode": "a"}})
	w.Create(&corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: passwordKey.Name}, Data: map[string][]byte{"password": []byte("one")}})
	d := annotatedDeployment(annotations...)
	d.Spec.Template.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: settingsKey.Name}}}}
	d.Spec.Template.Spec.Volumes = []corev1.Volume{{Name: "password", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: passwordKey.Name}}}}
	w.Create(d)
	startPods(w, "good")
}

func setMode(w *controltest.World, mode string) *corev1.ConfigMap {
	return controltest.Update(w, settingsKey, func(m *corev1.ConfigMap) { m.Data["mode"] = mode })
}

func expectRevisions(w *controltest.World, want int, when string) {
	w.T.Helper()
	w.Advance(10 * time.Second)
	if sets := w.Names("replicasets.apps", "default"); len(sets) != want {
		w.T.Fatalf("%s: ReplicaSets %v, want %d", when, sets, want)
	}
}

func TestConfigChangeRestarts(t *testing.T) {
	runRollouts(t, func(w *controltest.World) {
		deployWithConfig(w, rollouts.RestartAnnotation)
		expectRevisions(w, 1, "after opting in")
		controltest.Update(w, settingsKey, func(m *corev1.ConfigMap) { m.Labels = rolloutLabels })
		expectRevisions(w, 1, "after a change of metadata")
		w.Delete(settingsKey)
		expectRevisions(w, 1, "while the ConfigMap is missing")
		w.Create(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: settingsKey.Name}, Data: map[string]string{"mode": "a"}})
		expectRevisions(w, 1, "after it was re-created with the same data")

		m := setMode(w, "b")
		s := controltest.Update(w, passwordKey, func(s *corev1.Secret) { s.Data["password"] = []byte("two") })
		w.Fail(rolloutsPath)
		expectRevisions(w, 2, "after two changes in a row")
		want := fmt.Sprintf("configmap/settings@%s, secret/password@%s", m.ResourceVersion, s.ResourceVersion)
		d := w.Get(rolloutKey).(*appsv1.Deployment)
		// The Deployment's own two annotations are the opt-in and its revision.
		if got := d.Spec.Template.Annotations; len(got) != 1 || got[rollouts.ConfigChangeAnnotation] != want || len(d.Annotations) != 2 {
			t.Errorf("annotations %v and %v: want only names and versions, %q", d.Annotations, got, want)
		}
		expectEvent(w, "ConfigChanged", want)
		startPods(w, "good")

		setMode(w, "c")
		rollOutImage(w, "next")
		expectRevisions(w, 3, "after a change of both the ConfigMap and the image")
	})
}

func TestBadConfigIsRolledBackWithoutALoop(t *testing.T) {
	runRollouts(t, func(w *controltest.World) {
		deployWithConfig(w, rollouts.RestartAnnotation, rollouts.RollbackAnnotation)
		setMode(w, "broken")
		w.Advance(time.Hour / 2)
		expectEvent(w, "RolledBack", "no progress")
		expectRevisions(w, 2, "after the rollback")
		if got := rollouts.TemplateOf(w.Get(rolloutKey)).Annotations; len(got) > 0 {
			t.Errorf("template annotations after the rollback: %v, want none", got)
		}
	})
}

// The record is a Secret in kube-system, in which the controller stores a workload's state.
func TestOnlyAnnotatedWorkloadsHaveAnActorAndARecord(t *testing.T) {
	runRollouts(t, func(w *controltest.World) {
		expect := func(want int, when string) {
			t.Helper()
			children := 0
			for _, a := range w.Tree.Actors() {
				if strings.HasPrefix(a.Path, rolloutsPath+"/") {
					children++
				}
			}
			if records := w.Names(api.Secrets, "kube-system"); children != want || len(records) != want {
				t.Errorf("%s: %d actors and records %v, want %d of each", when, children, records, want)
			}
		}
		deployWithConfig(w)
		setMode(w, "b")
		expectRevisions(w, 1, "without the annotation")
		expect(0, "without the annotation")
		for _, value := range []string{"true", "false", "true"} {
			updateRollout(w, func(d *appsv1.Deployment) { d.Annotations[rollouts.RestartAnnotation] = value })
			expect(map[string]int{"true": 1}[value], "with the value "+value)
		}
		w.Delete(rolloutKey)
		expect(0, "after the deletion")
	})
}
