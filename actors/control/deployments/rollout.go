package deployments

import (
	"context"
	"fmt"
	"slices"
	"sort"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/controller"
	"k8s.io/kubernetes/pkg/controller/deployment/util"
	labelsutil "k8s.io/kubernetes/pkg/util/labels"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/wallclock"
)

const historyChars = 2000 // of the revisions that a replica set had before, as in Kubernetes

// quiet is for functions of Kubernetes that would log what an annotation is not.
var quiet klog.Logger

// rollout is one look at a deployment and its replica sets. It changes copies
// of them; what Kubernetes calls the new replica set is the current one here.
type rollout struct {
	deployment *appsv1.Deployment
	status     appsv1.DeploymentStatus // what its status is to be
	were       []*appsv1.ReplicaSet    // the replica sets as they are stored
	sets       []*appsv1.ReplicaSet    // copies of them, oldest first
	current    *appsv1.ReplicaSet      // has the deployment's template; nil if none has
	old        []*appsv1.ReplicaSet    // the others, oldest first
	made       *appsv1.ReplicaSet      // is to be created
	surplus    []*appsv1.ReplicaSet    // are to be deleted
	now        time.Time
	anchors    *wallclock.Anchors // for the progress deadline

	failure string                        // why the current one could not be created
	taken   func(name string) bool        // tells whether another replica set has that name
	runs    func(*appsv1.ReplicaSet) bool // tells whether one still has pods, on their way out or not
}

func newRollout(d *appsv1.Deployment, sets []*appsv1.ReplicaSet, now time.Time) *rollout {
	r := &rollout{deployment: d.DeepCopy(), were: sets, now: now, anchors: &wallclock.Anchors{}}
	for _, set := range sets {
		r.sets = append(r.sets, set.DeepCopy())
	}
	r.current = util.FindNewReplicaSet(r.deployment, r.sets)
	_, r.old = util.FindOldReplicaSets(r.deployment, r.sets)
	return r
}

// changed calls with those of the replica sets that are no longer as they were.
func (r *rollout) changed(call func(was, is *appsv1.ReplicaSet)) {
	for _, was := range r.were {
		is := r.sets[slices.IndexFunc(r.sets, func(set *appsv1.ReplicaSet) bool { return set.UID == was.UID })]
		if api.Same(was, is) {
			continue
		}
		if !equality.Semantic.DeepEqual(was.Spec, is.Spec) {
			is.Generation = was.Generation + 1
		}
		call(was, is)
	}
}

// all are the replica sets, the current one last; nil is none.
func (r *rollout) all() []*appsv1.ReplicaSet { return append(slices.Clone(r.old), r.current) }

// advance does what comes next.
func (r *rollout) advance() {
	d := r.deployment
	if d.DeletionTimestamp != nil {
		r.observe()
		return
	}
	r.pausedOrNot()
	r.revise()
	switch {
	case d.Spec.Paused:
		r.scale()
		r.cleanup()
		r.observe()
	case r.rescaled():
		r.scale()
		r.observe()
	case d.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType:
		r.recreate()
		r.estimate()
	default:
		r.roll()
		r.estimate()
	}
}

// pausedOrNot notes when the deployment is paused and when it goes on, so that
// the time between does not count as lack of progress.
func (r *rollout) pausedOrNot() {
	d := r.deployment
	condition := util.GetDeploymentCondition(d.Status, appsv1.DeploymentProgressing)
	if !util.HasProgressDeadline(d) || condition != nil && condition.Reason == util.TimedOutReason {
		return
	}
	paused := condition != nil && condition.Reason == util.PausedDeployReason
	switch {
	case d.Spec.Paused && !paused:
		r.progressing(&d.Status, corev1.ConditionUnknown, util.PausedDeployReason, "Deployment is paused")
	case !d.Spec.Paused && paused:
		r.progressing(&d.Status, corev1.ConditionUnknown, util.ResumedDeployReason, "Deployment is resumed")
	}
}

// revise keeps the annotations of the current replica set, and the deployment's
// revision, as they have to be.
func (r *rollout) revise() {
	d := r.deployment
	if r.current == nil {
		return
	}
	util.SetNewReplicaSetAnnotations(klog.NewContext(context.Background(), quiet), d, r.current, r.nextRevision(), true, historyChars)
	r.current.Spec.MinReadySeconds = d.Spec.MinReadySeconds
	util.SetDeploymentRevision(d, r.current.Annotations[util.RevisionAnnotation])
	if !util.HasProgressDeadline(d) {
		return
	}
	switch c := util.GetDeploymentCondition(d.Status, appsv1.DeploymentProgressing); {
	case c == nil:
		r.progressing(&d.Status, corev1.ConditionTrue, util.FoundNewRSReason, fmt.Sprintf("Found new replica set %q", r.current.Name))
	case c.Reason == util.FailedRSCreateReason: // in the end it could be
		r.progressing(&d.Status, corev1.ConditionTrue, util.NewReplicaSetReason, fmt.Sprintf("Created new replica set %q", r.current.Name))
	}
}

func (r *rollout) nextRevision() string {
	return strconv.FormatInt(util.MaxRevision(quiet, r.old)+1, 10)
}

// create makes the current replica set. When another has its name, the hash of
// the template is salted, and the next look tries again.
func (r *rollout) create() {
	d := r.deployment
	template := d.Spec.Template.DeepCopy()
	hash := controller.ComputeHash(template, d.Status.CollisionCount)
	name := setName(d.Name, hash)
	if r.taken(name) {
		if d.Status.CollisionCount == nil {
			d.Status.CollisionCount = new(int32)
		}
		*d.Status.CollisionCount++
		return
	}
	template.Labels = labelsutil.CloneAndAddLabel(template.Labels, appsv1.DefaultDeploymentUniqueLabelKey, hash)
	made := &appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: d.Namespace, Name: name, Labels: template.Labels,
			OwnerReferences: []metav1.OwnerReference{*metav1.NewControllerRef(d, appsv1.SchemeGroupVersion.WithKind("Deployment"))},
		},
		Spec: appsv1.ReplicaSetSpec{
			Replicas: new(int32), MinReadySeconds: d.Spec.MinReadySeconds, Template: *template,
			Selector: labelsutil.CloneSelectorAndAddLabel(d.Spec.Selector, appsv1.DefaultDeploymentUniqueLabelKey, hash),
		},
	}
	size := r.growth(append(slices.Clone(r.old), made), made)
	made.Spec.Replicas = &size
	util.SetNewReplicaSetAnnotations(klog.NewContext(context.Background(), quiet), d, made, r.nextRevision(), false, historyChars)
	r.made = made
	if r.failure == "" && util.HasProgressDeadline(d) {
		r.progressing(&d.Status, corev1.ConditionTrue, util.NewReplicaSetReason, fmt.Sprintf("Created new replica set %q", name))
	}
}

// setName is a deployment's name with a hash, as long as names may be.
func setName(deployment, hash string) string {
	longest := validation.DNS1123SubdomainMaxLength - len(hash) - 1
	return deployment[:min(len(deployment), longest)] + "-" + hash
}

// growth is the size that the current replica set may have, beside all there are.
func (r *rollout) growth(all []*appsv1.ReplicaSet, current *appsv1.ReplicaSet) int32 {
	size, err := util.NewRSNewReplicas(r.deployment, all, current)
	if err != nil {
		panic(fmt.Errorf("invalid strategy in validated deployment %s: %w", r.deployment.Name, err))
	}
	return size
}

// resize sets how many pods a replica set is to have, and notes on it what that
// is a part of. It tells whether the number is another.
func (r *rollout) resize(set *appsv1.ReplicaSet, size int32) bool {
	was := *set.Spec.Replicas
	set.Spec.Replicas = &size
	if was != size {
		r.sign(set)
	}
	return was != size
}

// sign notes on a replica set how many pods the deployment wants, and how many
// it may have meanwhile.
func (r *rollout) sign(set *appsv1.ReplicaSet) {
	wanted := *r.deployment.Spec.Replicas
	util.SetReplicasAnnotations(set, wanted, wanted+util.MaxSurge(*r.deployment))
}

// rescaled tells whether the user has asked for another number of pods since
// the replica sets were signed.
func (r *rollout) rescaled() bool {
	return slices.ContainsFunc(controller.FilterActiveReplicaSets(r.all()), func(set *appsv1.ReplicaSet) bool {
		wanted, ok := util.GetDesiredReplicasAnnotation(quiet, set)
		return ok && wanted != *r.deployment.Spec.Replicas
	})
}

// scale brings the replica sets to the number that the user asks for: amid a
// rollout each gets its share, so that a template that fails gets no more than
// it had.
func (r *rollout) scale() {
	d := r.deployment
	if only := util.FindActiveOrLatest(r.current, slices.Clone(r.old)); only != nil {
		r.resize(only, *d.Spec.Replicas)
		r.sign(only)
		return
	}
	if util.IsSaturated(d, r.current) {
		r.empty()
		return
	}
	sets := controller.FilterActiveReplicaSets(r.all())
	if len(sets) > 0 && util.IsRollingUpdate(d) {
		r.share(sets)
	}
	for _, set := range sets {
		r.sign(set)
	}
}

// share scales each of several replica sets in proportion to its size.
func (r *rollout) share(sets []*appsv1.ReplicaSet) {
	d := r.deployment
	most := int32(0)
	if *d.Spec.Replicas > 0 {
		most = *d.Spec.Replicas + util.MaxSurge(*d)
	}
	rest := most - util.GetReplicaCountForReplicaSets(sets)
	if rest > 0 {
		sort.Sort(controller.ReplicaSetsBySizeNewer(sets))
	} else {
		sort.Sort(controller.ReplicaSetsBySizeOlder(sets))
	}
	sizes, added := make([]int32, len(sets)), int32(0)
	for i, set := range sets {
		share := util.GetReplicaSetProportion(quiet, set, *d, rest, added) // 0 if rest is
		sizes[i] = *set.Spec.Replicas + share
		added += share
	}
	sizes[0] = max(sizes[0]+rest-added, 0) // what rounding leaves is the largest one's
	for i, set := range sets {
		r.resize(set, sizes[i])
	}
}

// empty takes all pods from the old replica sets. It tells whether they had any.
func (r *rollout) empty() (some bool) {
	for _, set := range r.old {
		some = r.resize(set, 0) || some
	}
	return some
}

// recreate ends the old pods, and when all are gone makes new ones.
func (r *rollout) recreate() {
	if r.empty() || util.GetActualReplicaCountForReplicaSets(r.old) > 0 || slices.ContainsFunc(r.old, r.runs) {
		return
	}
	if r.current == nil {
		r.create()
		return
	}
	r.resize(r.current, *r.deployment.Spec.Replicas)
	r.finish()
}

// roll makes new pods as far as maxSurge allows, and if it doesn't ends old
// ones as far as maxUnavailable does. Before each step every replica set must
// have done the one before: a status that is older counts pods that are to go.
func (r *rollout) roll() {
	switch {
	case slices.ContainsFunc(r.sets, behind):
	case r.current == nil:
		r.create()
	case r.grow(), r.shrink():
	default:
		r.finish()
	}
}

// behind tells whether a replica set has not heard yet what it is asked for, or
// has pods that it is not to have.
func behind(set *appsv1.ReplicaSet) bool {
	return set.Status.ObservedGeneration < set.Generation || set.Status.Replicas > *set.Spec.Replicas
}

func (r *rollout) grow() bool {
	wanted := *r.deployment.Spec.Replicas
	if *r.current.Spec.Replicas >= wanted {
		return r.resize(r.current, wanted)
	}
	return r.resize(r.current, r.growth(r.all(), r.current))
}

// shrink ends old pods: first those that are not available, which nobody
// misses, then as many as there are more available ones than needed. New pods
// that are not available yet count as missing all the while.
func (r *rollout) shrink() bool {
	d := r.deployment
	needed := *d.Spec.Replicas - util.MaxUnavailable(*d)
	missing := *r.current.Spec.Replicas - r.current.Status.AvailableReplicas
	most := util.GetReplicaCountForReplicaSets(r.all()) - needed - missing
	if most <= 0 {
		return false
	}
	unhealthy := r.take(most, func(set *appsv1.ReplicaSet) int32 { return *set.Spec.Replicas - set.Status.AvailableReplicas })
	spare := util.GetAvailableReplicaCountForReplicaSets(r.all()) - needed
	healthy := r.take(spare, func(set *appsv1.ReplicaSet) int32 { return *set.Spec.Replicas })
	return unhealthy || healthy
}

// take ends up to count old pods, from the oldest replica set on, of each as
// many as of says. It tells whether there were any.
func (r *rollout) take(count int32, of func(*appsv1.ReplicaSet) int32) (some bool) {
	for _, set := range r.old {
		if n := min(count, of(set)); n > 0 {
			r.resize(set, *set.Spec.Replicas-n)
			count -= n
			some = true
		}
	}
	return some
}

// finish cleans up once all is done.
func (r *rollout) finish() {
	if util.DeploymentComplete(r.deployment, &r.deployment.Status) {
		r.cleanup()
	}
}

// cleanup deletes the oldest empty replica sets, beyond the number that the user
// wants to be able to return to.
func (r *rollout) cleanup() {
	if !util.HasRevisionHistoryLimit(r.deployment) {
		return
	}
	old := controller.FilterReplicaSets(r.old, func(set *appsv1.ReplicaSet) bool { return set.DeletionTimestamp == nil })
	sort.Sort(util.ReplicaSetsByRevision(old))
	for _, set := range old[:max(0, len(old)-int(*r.deployment.Spec.RevisionHistoryLimit))] {
		if set.Status.Replicas == 0 && *set.Spec.Replicas == 0 && set.Generation <= set.Status.ObservedGeneration {
			r.surplus = append(r.surplus, set)
		}
	}
}

// observe sums up in the status what there is.
func (r *rollout) observe() {
	d, all := r.deployment, r.all()
	if r.failure != "" && util.HasProgressDeadline(d) {
		r.progressing(&d.Status, corev1.ConditionFalse, util.FailedRSCreateReason, r.failure)
	}
	ready := util.GetAvailableReplicaCountForReplicaSets(all)
	r.status = appsv1.DeploymentStatus{
		ObservedGeneration: d.Generation, CollisionCount: d.Status.CollisionCount,
		Replicas:            util.GetActualReplicaCountForReplicaSets(all),
		UpdatedReplicas:     util.GetActualReplicaCountForReplicaSets([]*appsv1.ReplicaSet{r.current}),
		ReadyReplicas:       util.GetReadyReplicaCountForReplicaSets(all),
		AvailableReplicas:   ready,
		UnavailableReplicas: max(0, util.GetReplicaCountForReplicaSets(all)-ready),
		TerminatingReplicas: util.GetTerminatingReplicaCountForReplicaSets(all),
		Conditions:          slices.Clone(d.Status.Conditions),
	}
	has := r.condition(appsv1.DeploymentAvailable, corev1.ConditionTrue, util.MinimumReplicasAvailable, "Deployment has minimum availability.")
	if ready < *d.Spec.Replicas-util.MaxUnavailable(*d) {
		has = r.condition(appsv1.DeploymentAvailable, corev1.ConditionFalse, util.MinimumReplicasUnavailable, "Deployment does not have minimum availability.")
	}
	util.SetDeploymentCondition(&r.status, has)
}

func (r *rollout) condition(kind appsv1.DeploymentConditionType, status corev1.ConditionStatus, reason, message string) appsv1.DeploymentCondition {
	at := metav1.NewTime(r.now.Truncate(time.Second))
	return appsv1.DeploymentCondition{Type: kind, Status: status, LastUpdateTime: at, LastTransitionTime: at, Reason: reason, Message: message}
}

func (r *rollout) progressing(s *appsv1.DeploymentStatus, status corev1.ConditionStatus, reason, message string) {
	util.SetDeploymentCondition(s, r.condition(appsv1.DeploymentProgressing, status, reason, message))
}

// estimate observes, and says how the rollout fares.
func (r *rollout) estimate() {
	r.observe()
	if util.HasProgressDeadline(r.deployment) {
		r.progress()
	} else {
		util.RemoveDeploymentCondition(&r.status, appsv1.DeploymentProgressing)
	}
	util.RemoveDeploymentCondition(&r.status, appsv1.DeploymentReplicaFailure)
	for _, set := range append([]*appsv1.ReplicaSet{r.current}, r.old...) {
		if set == nil {
			continue
		}
		for _, c := range set.Status.Conditions {
			if c.Type == appsv1.ReplicaSetReplicaFailure {
				util.SetDeploymentCondition(&r.status, util.ReplicaSetToDeploymentCondition(c))
				return
			}
		}
	}
}

// progress says whether the rollout is done, goes on, or has not gone on for
// longer than it may.
func (r *rollout) progress() {
	d := r.deployment
	if r.failure != "" {
		return // which has been said, and is why nothing goes on
	}
	was := util.GetDeploymentCondition(d.Status, appsv1.DeploymentProgressing)
	if was != nil && was.Reason == util.NewRSAvailableReason && r.status.Replicas == r.status.UpdatedReplicas {
		return // it was done before
	}
	what := fmt.Sprintf("Deployment %q", d.Name)
	if r.current != nil {
		what = fmt.Sprintf("ReplicaSet %q", r.current.Name)
	}
	switch {
	case util.DeploymentComplete(d, &r.status):
		r.progressing(&r.status, corev1.ConditionTrue, util.NewRSAvailableReason, what+" has successfully progressed.")
	case util.DeploymentProgressing(d, &r.status): // each time anew: the deadline counts from the last
		c := r.condition(appsv1.DeploymentProgressing, corev1.ConditionTrue, util.ReplicaSetUpdatedReason, what+" is progressing.")
		if was != nil && was.Status == c.Status {
			c.LastTransitionTime = was.LastTransitionTime
		}
		util.RemoveDeploymentCondition(&r.status, appsv1.DeploymentProgressing)
		util.SetDeploymentCondition(&r.status, c)
	case r.deadline() < 0:
		r.progressing(&r.status, corev1.ConditionFalse, util.TimedOutReason, what+" has timed out progressing.")
	}
}

// deadline is how long the rollout may still go on without progress: below 0
// no longer; 0 when there is nothing to wait for.
func (r *rollout) deadline() time.Duration {
	d := r.deployment
	c := util.GetDeploymentCondition(r.status, appsv1.DeploymentProgressing)
	switch {
	case !util.HasProgressDeadline(d), c == nil, d.Spec.Paused, d.DeletionTimestamp != nil:
		return 0
	case c.Reason == util.NewRSAvailableReason, c.Reason == util.TimedOutReason:
		return 0
	}
	rest := time.Duration(*d.Spec.ProgressDeadlineSeconds)*time.Second - r.anchors.Age(c.LastUpdateTime.Time, r.now)
	if rest >= 0 {
		rest += time.Millisecond // only after it
	}
	return rest
}
