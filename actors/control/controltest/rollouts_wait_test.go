package controltest_test

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/rollouts"
)

// A release is not charged for the time in which it waits for an old pod. In these tests, the progress deadline is
// one minute, and the grace period five.

// updateSlowStopper starts a rollout of the image "new" on n1, and returns the old pod, which is terminating.
func (c trialWorld) updateSlowStopper(edit func(*appsv1.Deployment)) api.Key {
	old := c.deployOne(func(d *appsv1.Deployment) {
		d.Annotations = map[string]string{rollouts.RollbackAnnotation: "true"}
		d.Spec.ProgressDeadlineSeconds = new(int32(60))
		d.Spec.Strategy.RollingUpdate = &appsv1.RollingUpdateDeployment{MaxSurge: new(intstr.FromInt32(0)), MaxUnavailable: new(intstr.FromInt32(1))}
		d.Spec.Template.Spec.TerminationGracePeriodSeconds = new(int64(300))
		d.Spec.Template.Spec.NodeSelector = map[string]string{corev1.LabelHostname: "n1"}
	}, edit)
	rollOutImage(c.World, "new")
	return old
}

func mountHostPath(d *appsv1.Deployment) {
	spec := &d.Spec.Template.Spec
	spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/db"}}}}
	spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
}

// reportWait writes the node's Event for each new pod that has a node.
func (c trialWorld) reportWait() {
	for _, key := range c.newPods() {
		if pod := c.pod(key); pod.Spec.NodeName != "" {
			c.Must(command.Event(pod, c.Get, "kubelet", "", corev1.EventTypeNormal, "PreviousPodStopping", "waiting", time.Now()))
		}
	}
}

func TestTheDeadlineBeginsWhenThePredecessorHasStopped(t *testing.T) {
	for name, edit := range map[string]func(*appsv1.Deployment){
		"a host path": mountHostPath,
		"a host port": func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: 8080}}
		},
		"Recreate": func(d *appsv1.Deployment) {
			d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
		},
	} {
		runTrials(t, func(c trialWorld) {
			old := c.updateSlowStopper(edit)
			c.reportWait()
			c.Advance(4 * time.Minute)
			c.Must(command.Change{Op: command.Delete, Key: old})
			c.Advance(50 * time.Second)
			expectImage(c.World, "new", name+", 50 seconds after the wait")
			c.Advance(20 * time.Second)
			expectImage(c.World, "good", name+", 70 seconds after the wait")
		})
	}
}

func TestATerminatingPodExcusesNoOtherDelay(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		c.updateSlowStopper(mountHostPath)
		c.Advance(70 * time.Second)
		expectImage(c.World, "good", "with a mount for which the node does not wait")
	})
	runTrials(t, func(c trialWorld) {
		c.updateSlowStopper(mountHostPath)
		c.reportWait()
		c.Must(c.unreadyStatus(c.newPod(), waitingWith("ImagePullBackOff")))
		c.Advance(70 * time.Second)
		expectImage(c.World, "good", "with a missing image")
	})
	runTrials(t, func(c trialWorld) {
		c.updateSlowStopper(mountHostPath)
		c.reportWait()
		c.Advance(5*time.Minute + 70*time.Second)
		expectImage(c.World, "good", "after the grace period")
	})
}

// The test plays the StatefulSet controller. No template is known to work, so a missed deadline only causes an Event.
func TestAStatefulSetsDeadlineLeavesOutTheGracePeriod(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		set := c.Put(&appsv1.StatefulSet{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "db", Generation: 2, Annotations: map[string]string{rollouts.RollbackAnnotation: "true", rollouts.DeadlineAnnotation: "1m"}},
			Spec:       appsv1.StatefulSetSpec{Replicas: new(int32(1)), Selector: &metav1.LabelSelector{MatchLabels: rolloutLabels}, Template: rolloutTemplate("new")},
			Status:     appsv1.StatefulSetStatus{ObservedGeneration: 2, UpdateRevision: "new"},
		})
		old := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "db-0"}, Spec: rolloutTemplate("good").Spec}
		old.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind("StatefulSet"))}
		old.Spec.TerminationGracePeriodSeconds = new(int64(300))
		c.Create(old)
		c.Must(command.BeginDelete(c.pod(c.newPod()), time.Now()))
		c.Advance(5*time.Minute + 50*time.Second)
		if got := eventMessages(c.World, "RollbackSkipped"); len(got) > 0 {
			t.Errorf("got %q 50 seconds after the grace period, want no missed deadline", got)
		}
		c.Advance(20 * time.Second)
		expectEvent(c.World, "RollbackSkipped", "no progress for 1m0s")
	})
}

func TestTheWaitForAReadWriteOncePodClaimDoesNotCount(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		modes := []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOncePod}
		size := corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
		c.Put(&corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "data"}, Spec: corev1.PersistentVolumeSpec{
			AccessModes: modes, Capacity: size,
			PersistentVolumeSource: corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/db"}},
		}})
		c.Put(&corev1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "data", Annotations: map[string]string{"pv.kubernetes.io/bind-completed": "yes"}},
			Spec:       corev1.PersistentVolumeClaimSpec{AccessModes: modes, VolumeName: "data", Resources: corev1.VolumeResourceRequirements{Requests: size}},
			Status:     corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimBound},
		})
		c.updateSlowStopper(func(d *appsv1.Deployment) {
			claim := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}
			d.Spec.Template.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: claim}}}
		})
		c.Advance(4 * time.Minute)
		expectEvent(c.World, "FailedScheduling", "ReadWriteOncePod")
		expectImage(c.World, "new", "during the wait")
	})
}

func TestAWaitingDeploymentIsWrittenTwicePerDeadline(t *testing.T) {
	runTrials(t, func(c trialWorld) {
		c.updateSlowStopper(mountHostPath)
		c.reportWait()
		versions := map[string]bool{}
		for range 24 {
			c.Advance(5 * time.Second)
			versions[c.Get(api.KeyOf(annotatedDeployment())).GetResourceVersion()] = true
		}
		if writes := len(versions) - 1; writes < 3 || writes > 4 {
			t.Errorf("got %d writes in two minutes, want 3 or 4", writes)
		}
	})
}
