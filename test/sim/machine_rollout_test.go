package sim

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/actors/control/replicas"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const (
	deployments = "deployments.apps"
	replicaSets = "replicasets.apps"
)

// TestRollouts runs only Deployments on a single node, with few enough faults that rollouts make progress.
// runSingleNode (machine_test.go) calls the function 15 to 39 times, with the simulated user u and the fault injector
// d. checkRolloutLimits runs on every change of a ReplicaSet, and checkDeployment must pass in the end.
func TestRollouts(t *testing.T) {
	Run(t, func(w *World) {
		runSingleNode(w, func(u *user, d *nodeInjector) {
			switch w.Rand().IntN(10) {
			case 0:
				d.act()
			case 1, 2:
				u.createDeployment()
			case 3, 4, 5, 6:
				u.rollOut()
			case 7:
				u.rescale()
			case 8:
				u.pauseOrResume()
			case 9:
				if w.Rand().IntN(4) == 0 {
					u.deleteController(deployments)
				}
			}
		})
	})
}

// rolloutImage picks an image. On SIGTERM, app:1 exits, slow:1 takes 3 seconds, and deaf:1 ignores it. bad:1 cannot
// start, which stalls a rollout at maxSurge and maxUnavailable.
func (u *user) rolloutImage() string {
	return pick(u.w, []string{"app:1", "app:1", "deaf:1", "slow:1", "slow:1", "bad:1"})
}

func (u *user) createDeployment() {
	name := fmt.Sprintf("dep%d", u.w.Rand().IntN(2))
	n, image, surge := int32(u.w.Rand().IntN(5)), u.rolloutImage(), u.w.Rand().IntN(3)
	// maxSurge and maxUnavailable must not both be 0.
	least := 0
	if surge == 0 {
		least = 1
	}
	d := &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Namespace: u.namespace(), Name: name},
		Spec: appsv1.DeploymentSpec{
			Replicas: &n, Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": name}},
			Template:        u.template(name, image, corev1.RestartPolicyAlways),
			MinReadySeconds: pick(u.w, []int32{0, 0, 3}), RevisionHistoryLimit: new(int32(u.w.Rand().IntN(3))),
			Strategy: appsv1.DeploymentStrategy{RollingUpdate: &appsv1.RollingUpdateDeployment{
				MaxSurge: new(intstr.FromInt(surge)), MaxUnavailable: new(intstr.FromInt(least + u.w.Rand().IntN(3))),
			}},
		},
	}
	if u.w.Rand().IntN(4) == 0 {
		d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
	}
	u.create(d, desired{image: image, replicas: n})
}

// redeploy changes one of the user's deployments.
func (u *user) redeploy(change func(*appsv1.Deployment), onSuccess func(*desired)) {
	if keys := u.keys(deployments); len(keys) > 0 {
		u.deploy(pick(u.w, keys), change, onSuccess)
	}
}

func (u *user) deploy(key api.Key, change func(*appsv1.Deployment), onSuccess func(*desired)) {
	u.update(key, func(o api.Object) {
		d := o.(*appsv1.Deployment)
		change(d)
		d.Generation++
	}, onSuccess)
}

func (u *user) rollOut() {
	image := u.rolloutImage()
	u.redeploy(func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = image }, func(want *desired) { want.image = image })
}

func (u *user) rescale() {
	n := int32(u.w.Rand().IntN(6))
	u.redeploy(func(d *appsv1.Deployment) { d.Spec.Replicas = &n }, func(want *desired) { want.replicas = n })
}

func (u *user) pauseOrResume() {
	u.redeploy(func(d *appsv1.Deployment) { d.Spec.Paused = !d.Spec.Paused }, func(*desired) {})
}

// settleDeployments resumes paused Deployments and replaces images that cannot run.
func (u *user) settleDeployments() {
	for _, key := range u.keys(deployments) {
		image := u.wants[key].image
		if !keepsRunning(image) {
			image = "app:1"
		}
		u.deploy(key, func(d *appsv1.Deployment) {
			d.Spec.Paused = false
			d.Spec.Template.Spec.Containers[0].Image = image
		}, func(want *desired) { want.image = image })
	}
}

// checkDeployment returns an error until the rollout is complete.
func (u *user) checkDeployment(key api.Key, want *desired, d *appsv1.Deployment) error {
	if *d.Spec.Replicas != want.replicas || d.Spec.Template.Spec.Containers[0].Image != want.image || d.Spec.Paused {
		return fmt.Errorf("%s specifies %d pods of %s, want %d of %s", key, *d.Spec.Replicas, d.Spec.Template.Spec.Containers[0].Image, want.replicas, want.image)
	}
	sets, active := map[types.UID]bool{}, int32(0)
	for _, set := range u.c.audit.setsOf(d) {
		sets[set.UID] = true
	}
	for _, record := range u.c.hub().List("pods", key.Namespace) {
		p := u.c.audit.object(record).(*corev1.Pod)
		owner := metav1.GetControllerOf(p)
		if owner == nil || !sets[owner.UID] || terminal(p) || p.DeletionTimestamp != nil {
			continue
		}
		if image := p.Spec.Containers[0].Image; image != want.image {
			return fmt.Errorf("pod %s of %s has still the image %s", p.Name, key, image)
		}
		if err := checkReady(p); err != nil {
			return err
		}
		active++
	}
	s := d.Status
	switch {
	case active != want.replicas:
		return fmt.Errorf("%s has %d active pods, the user wants %d", key, active, want.replicas)
	case s.ObservedGeneration != d.Generation, s.Replicas != active, s.UpdatedReplicas != active, s.AvailableReplicas != active, s.UnavailableReplicas != 0:
		return fmt.Errorf("%s has the status %+v with %d active pods", key, s, active)
	case s.TerminatingReplicas == nil, *s.TerminatingReplicas != 0: // the auditor checks that no terminating pod is left
		return fmt.Errorf("%s counts pods as terminating that are not there", key)
	case !slices.ContainsFunc(s.Conditions, func(c appsv1.DeploymentCondition) bool { return c.Reason == "NewReplicaSetAvailable" }):
		return fmt.Errorf("%s is not done: %+v", key, s.Conditions)
	case len(sets) > 1+int(*d.Spec.RevisionHistoryLimit):
		return fmt.Errorf("%s has %d replica sets", key, len(sets))
	}
	return nil
}

// setsOf returns a Deployment's ReplicaSets.
func (a *auditor) setsOf(d *appsv1.Deployment) (sets []*appsv1.ReplicaSet) {
	for key, record := range a.objects {
		if key.Resource != replicaSets || key.Namespace != d.Namespace {
			continue
		}
		if set := a.object(record).(*appsv1.ReplicaSet); metav1.IsControlledBy(set, d) {
			sets = append(sets, set)
		}
	}
	return sets
}

// deploymentOf returns the Deployment that controls set, or nil.
func (a *auditor) deploymentOf(set *appsv1.ReplicaSet) *appsv1.Deployment {
	owner := metav1.GetControllerOf(set)
	if owner == nil {
		return nil
	}
	key, ok := replicas.OwnerKey(deployments, set.Namespace, owner)
	record := a.objects[key]
	if !ok || record == nil || a.object(record).GetUID() != owner.UID {
		return nil
	}
	return a.object(record).(*appsv1.Deployment)
}

// rolloutLimits returns the effective maxSurge and maxUnavailable.
func rolloutLimits(d *appsv1.Deployment) (surge, unavailable int32) {
	if r := d.Spec.Strategy.RollingUpdate; r != nil {
		return r.MaxSurge.IntVal, min(r.MaxUnavailable.IntVal, *d.Spec.Replicas)
	}
	return 0, *d.Spec.Replicas
}

// stale is how old a Deployment actor's decision may be when it is committed. A request whose response is lost is
// retried after ten seconds.
const stale = 15 * time.Second

// serving returns how many of a ReplicaSet's pods are available and not being scaled down.
func serving(set *appsv1.ReplicaSet) int32 {
	return min(set.Status.AvailableReplicas, *set.Spec.Replicas)
}

// checkRolloutLimits checks that scaling a ReplicaSet respects its Deployment's maxSurge and maxUnavailable. It
// tolerates slightly stale decisions.
func (a *auditor) checkRolloutLimits(key api.Key, old, now *journal.Record) error {
	if now == nil {
		return nil
	}
	current := a.object(now).(*appsv1.ReplicaSet)
	d := a.deploymentOf(current)
	if d == nil {
		return nil
	}
	previous := &appsv1.ReplicaSet{Spec: appsv1.ReplicaSetSpec{Replicas: new(int32)}}
	if old != nil {
		previous = a.object(old).(*appsv1.ReplicaSet)
	}
	total, after := int32(0), int32(0)
	for _, set := range a.setsOf(d) {
		total += *set.Spec.Replicas
		after += serving(set)
	}
	if *previous.Spec.Replicas == *current.Spec.Replicas && serving(current) < serving(previous) {
		a.failed[d.UID] = a.c.w.now
	}
	if most := a.recentPodLimit(d.UID); *current.Spec.Replicas > *previous.Spec.Replicas && total > most {
		return fmt.Errorf("%s grew to %d pods, which makes %d, and %d are allowed at most", key, *current.Spec.Replicas, total, most)
	}
	_, unavailable := rolloutLimits(d)
	at, ever := a.failed[d.UID]
	switch {
	case *current.Spec.Replicas >= *previous.Spec.Replicas, !metav1.IsControlledBy(previous, d), ever && a.c.w.now-at < stale:
	case previous.Annotations["deployment.kubernetes.io/desired-replicas"] != strconv.Itoa(int(*d.Spec.Replicas)): // the user scaled the Deployment
	// The scale-down has removed available pods, and leaves fewer than replicas minus maxUnavailable.
	case after < min(after-serving(current)+serving(previous), *d.Spec.Replicas-unavailable):
		return fmt.Errorf("%s shrank from %d to %d pods, and %d of %d serve", key, *previous.Spec.Replicas, *current.Spec.Replicas, after, *d.Spec.Replicas)
	}
	return nil
}
