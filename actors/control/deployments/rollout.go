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
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/wallclock"
)

const historyChars = 2000 // length limit of a ReplicaSet's revision history annotation, as in Kubernetes

// waitInterval is how often a wait for terminating pods is checked. A pod's status changes do not wake
// the controller, so it polls.
const waitInterval = 5 * time.Second

// discardLogger discards what Kubernetes' helpers log about malformed annotations.
var discardLogger klog.Logger

// rollout is one reconcile pass over a Deployment and its ReplicaSets. It modifies copies of them. The
// "current" ReplicaSet is what Kubernetes calls the new ReplicaSet.
type rollout struct {
	deployment   *appsv1.Deployment
	status       appsv1.DeploymentStatus // the status to write
	stored       []*appsv1.ReplicaSet    // unmodified
	sets         []*appsv1.ReplicaSet    // working copies, oldest first
	current      *appsv1.ReplicaSet      // matches the Deployment's template; nil if none does
	old          []*appsv1.ReplicaSet    // the others, oldest first
	toCreate     *appsv1.ReplicaSet
	toDelete     []*appsv1.ReplicaSet
	now          time.Time
	clockAnchors *wallclock.Anchors // for the progress deadline
	waitedAfter  time.Time          // the Progressing condition's lastUpdateTime when a wait for old pods was last seen

	failure         string                        // why creating the current ReplicaSet failed
	nameTaken       func(name string) bool        // reports whether a ReplicaSet with the name exists
	hasPods         func(*appsv1.ReplicaSet) bool // reports whether it has non-terminal pods, terminating ones included
	waitsForOldPods func() bool                   // reports whether only terminating pods hold up the rollout
}

func newRollout(d *appsv1.Deployment, sets []*appsv1.ReplicaSet, now time.Time) *rollout {
	r := &rollout{deployment: d.DeepCopy(), stored: sets, now: now, clockAnchors: &wallclock.Anchors{}}
	for _, set := range sets {
		r.sets = append(r.sets, set.DeepCopy())
	}
	r.current = util.FindNewReplicaSet(r.deployment, r.sets)
	_, r.old = util.FindOldReplicaSets(r.deployment, r.sets)
	return r
}

// forEachChanged calls call for each ReplicaSet that this pass modified.
func (r *rollout) forEachChanged(call func(was, updated *appsv1.ReplicaSet)) {
	for _, was := range r.stored {
		updated := r.sets[slices.IndexFunc(r.sets, func(set *appsv1.ReplicaSet) bool { return set.UID == was.UID })]
		if api.Same(was, updated) {
			continue
		}
		if !equality.Semantic.DeepEqual(was.Spec, updated.Spec) {
			updated.Generation = was.Generation + 1
		}
		call(was, updated)
	}
}

// all returns the old ReplicaSets followed by the current one, which may be nil.
func (r *rollout) all() []*appsv1.ReplicaSet { return append(slices.Clone(r.old), r.current) }

// advance computes the rollout's next step and the Deployment's status.
func (r *rollout) advance() {
	d := r.deployment
	if d.DeletionTimestamp != nil {
		r.computeStatus()
		return
	}
	r.syncPausedCondition()
	r.syncRevision()
	switch {
	case d.Spec.Paused:
		r.scale()
		r.cleanup()
		r.computeStatus()
	case r.rescaled():
		r.scale()
		r.computeStatus()
	case d.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType:
		r.recreate()
		r.computeRolloutStatus()
	default:
		r.rollingUpdate()
		r.computeRolloutStatus()
	}
}

// syncPausedCondition records a pause or resume in the Progressing condition, so that paused time does not
// count toward the progress deadline.
func (r *rollout) syncPausedCondition() {
	d := r.deployment
	condition := util.GetDeploymentCondition(d.Status, appsv1.DeploymentProgressing)
	if !util.HasProgressDeadline(d) || condition != nil && condition.Reason == util.TimedOutReason {
		return
	}
	paused := condition != nil && condition.Reason == util.PausedDeployReason
	switch {
	case d.Spec.Paused && !paused:
		r.setProgressing(&d.Status, corev1.ConditionUnknown, util.PausedDeployReason, "Deployment is paused")
	case !d.Spec.Paused && paused:
		r.setProgressing(&d.Status, corev1.ConditionUnknown, util.ResumedDeployReason, "Deployment is resumed")
	}
}

// syncRevision updates the current ReplicaSet's annotations and the Deployment's revision.
func (r *rollout) syncRevision() {
	d := r.deployment
	if r.current == nil {
		return
	}
	const alreadyExists = true
	util.SetNewReplicaSetAnnotations(klog.NewContext(context.Background(), discardLogger), d, r.current, r.nextRevision(), alreadyExists, historyChars)
	r.current.Spec.MinReadySeconds = d.Spec.MinReadySeconds
	util.SetDeploymentRevision(d, r.current.Annotations[util.RevisionAnnotation])
	if !util.HasProgressDeadline(d) {
		return
	}
	switch c := util.GetDeploymentCondition(d.Status, appsv1.DeploymentProgressing); {
	case c == nil:
		r.setProgressing(&d.Status, corev1.ConditionTrue, util.FoundNewRSReason, fmt.Sprintf("Found new replica set %q", r.current.Name))
	case c.Reason == util.FailedRSCreateReason: // a retry succeeded
		r.setProgressing(&d.Status, corev1.ConditionTrue, util.NewReplicaSetReason, fmt.Sprintf("Created new replica set %q", r.current.Name))
	}
}

func (r *rollout) nextRevision() string {
	return strconv.FormatInt(util.MaxRevision(discardLogger, r.old)+1, 10)
}

// create builds the current ReplicaSet. If its name is taken, create increments the collision count, so that
// the next pass computes a different hash.
func (r *rollout) create() {
	d := r.deployment
	template := d.Spec.Template.DeepCopy()
	hash := controller.ComputeHash(template, d.Status.CollisionCount)
	name := setName(d.Name, hash)
	if r.nameTaken(name) {
		if d.Status.CollisionCount == nil {
			d.Status.CollisionCount = new(int32)
		}
		*d.Status.CollisionCount++
		return
	}
	template.Labels = labelsutil.CloneAndAddLabel(template.Labels, appsv1.DefaultDeploymentUniqueLabelKey, hash)
	newSet := &appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: d.Namespace, Name: name, Labels: template.Labels,
			OwnerReferences: []metav1.OwnerReference{*metav1.NewControllerRef(d, appsv1.SchemeGroupVersion.WithKind("Deployment"))},
		},
		Spec: appsv1.ReplicaSetSpec{
			Replicas: new(int32), MinReadySeconds: d.Spec.MinReadySeconds, Template: *template,
			Selector: labelsutil.CloneSelectorAndAddLabel(d.Spec.Selector, appsv1.DefaultDeploymentUniqueLabelKey, hash),
		},
	}
	size := r.allowedSize(append(slices.Clone(r.old), newSet), newSet)
	newSet.Spec.Replicas = &size
	const alreadyExists = false
	util.SetNewReplicaSetAnnotations(klog.NewContext(context.Background(), discardLogger), d, newSet, r.nextRevision(), alreadyExists, historyChars)
	r.toCreate = newSet
	if r.failure == "" && util.HasProgressDeadline(d) {
		r.setProgressing(&d.Status, corev1.ConditionTrue, util.NewReplicaSetReason, fmt.Sprintf("Created new replica set %q", name))
	}
}

// setName returns a ReplicaSet's name. It truncates the Deployment's name to leave space for the hash.
func setName(deployment, hash string) string {
	longest := validation.DNS1123SubdomainMaxLength - len(hash) - 1
	return deployment[:min(len(deployment), longest)] + "-" + hash
}

// allowedSize returns the number of replicas that the strategy allows current, given all ReplicaSets.
func (r *rollout) allowedSize(all []*appsv1.ReplicaSet, current *appsv1.ReplicaSet) int32 {
	size, err := util.NewRSNewReplicas(r.deployment, all, current)
	if err != nil {
		panic(fmt.Errorf("invalid strategy in validated deployment %s: %w", r.deployment.Name, err))
	}
	return size
}

// resize sets a ReplicaSet's replicas and reports whether they changed. If so, it also updates the replica
// annotations.
func (r *rollout) resize(set *appsv1.ReplicaSet, size int32) bool {
	was := *set.Spec.Replicas
	set.Spec.Replicas = &size
	if was != size {
		r.annotateReplicas(set)
	}
	return was != size
}

// annotateReplicas sets a ReplicaSet's desired-replicas and max-replicas annotations.
func (r *rollout) annotateReplicas(set *appsv1.ReplicaSet) {
	wanted := *r.deployment.Spec.Replicas
	util.SetReplicasAnnotations(set, wanted, wanted+util.MaxSurge(*r.deployment))
}

// rescaled reports whether the Deployment's replicas differ from the desired-replicas annotation of an active
// ReplicaSet.
func (r *rollout) rescaled() bool {
	return slices.ContainsFunc(controller.FilterActiveReplicaSets(r.all()), func(set *appsv1.ReplicaSet) bool {
		wanted, ok := util.GetDesiredReplicasAnnotation(discardLogger, set)
		return ok && wanted != *r.deployment.Spec.Replicas
	})
}

// scale scales the ReplicaSets to the Deployment's replicas. During a rollout it scales proportionally, so
// that a failing template's share does not grow.
func (r *rollout) scale() {
	d := r.deployment
	if only := util.FindActiveOrLatest(r.current, slices.Clone(r.old)); only != nil {
		r.resize(only, *d.Spec.Replicas)
		r.annotateReplicas(only)
		return
	}
	if util.IsSaturated(d, r.current) {
		r.scaleOldToZero()
		return
	}
	sets := controller.FilterActiveReplicaSets(r.all())
	if len(sets) > 0 && util.IsRollingUpdate(d) {
		r.scaleProportionally(sets)
	}
	for _, set := range sets {
		r.annotateReplicas(set)
	}
}

// scaleProportionally scales each ReplicaSet in proportion to its size.
func (r *rollout) scaleProportionally(sets []*appsv1.ReplicaSet) {
	d := r.deployment
	maxTotal := int32(0)
	if *d.Spec.Replicas > 0 {
		maxTotal = *d.Spec.Replicas + util.MaxSurge(*d)
	}
	toAdd := maxTotal - util.GetReplicaCountForReplicaSets(sets)
	if toAdd > 0 {
		sort.Sort(controller.ReplicaSetsBySizeNewer(sets))
	} else {
		sort.Sort(controller.ReplicaSetsBySizeOlder(sets))
	}
	sizes, added := make([]int32, len(sets)), int32(0)
	for i, set := range sets {
		share := util.GetReplicaSetProportion(discardLogger, set, *d, toAdd, added) // 0 if toAdd is 0
		sizes[i] = *set.Spec.Replicas + share
		added += share
	}
	sizes[0] = max(sizes[0]+toAdd-added, 0) // the largest ReplicaSet gets the rounding remainder
	for i, set := range sets {
		r.resize(set, sizes[i])
	}
}

// scaleOldToZero scales the old ReplicaSets to zero and reports whether any changed.
func (r *rollout) scaleOldToZero() (changed bool) {
	for _, set := range r.old {
		changed = r.resize(set, 0) || changed
	}
	return changed
}

// recreate implements the Recreate strategy: new pods are created only after all old pods have terminated.
func (r *rollout) recreate() {
	scaledDown := r.scaleOldToZero()
	if scaledDown || util.GetActualReplicaCountForReplicaSets(r.old) > 0 || slices.ContainsFunc(r.old, r.hasPods) {
		return
	}
	if r.current == nil {
		r.create()
		return
	}
	r.resize(r.current, *r.deployment.Spec.Replicas)
	r.finish()
}

// rollingUpdate scales the current ReplicaSet up within maxSurge or, if it cannot, the old ones down within
// maxUnavailable. It first waits for all ReplicaSets to apply the previous step, because a stale status counts
// pods that are about to be deleted.
func (r *rollout) rollingUpdate() {
	if slices.ContainsFunc(r.sets, isBehind) {
		return
	}
	if r.current == nil {
		r.create()
		return
	}
	if changed := r.scaleCurrent(); changed {
		return
	}
	if changed := r.scaleDownOld(); changed {
		return
	}
	r.finish()
}

// isBehind reports whether a ReplicaSet has not observed its latest spec or still has surplus pods.
func isBehind(set *appsv1.ReplicaSet) bool {
	return set.Status.ObservedGeneration < set.Generation || set.Status.Replicas > *set.Spec.Replicas
}

func (r *rollout) scaleCurrent() bool {
	wanted := *r.deployment.Spec.Replicas
	if *r.current.Spec.Replicas >= wanted {
		return r.resize(r.current, wanted)
	}
	return r.resize(r.current, r.allowedSize(r.all(), r.current))
}

// scaleDownOld removes unavailable old pods first, which costs no availability, and then available pods above
// the required minimum. New pods that are not yet available count against maxUnavailable.
func (r *rollout) scaleDownOld() bool {
	d := r.deployment
	minAvailable := *d.Spec.Replicas - util.MaxUnavailable(*d)
	newUnavailable := *r.current.Spec.Replicas - r.current.Status.AvailableReplicas
	maxScaleDown := util.GetReplicaCountForReplicaSets(r.all()) - minAvailable - newUnavailable
	if maxScaleDown <= 0 {
		return false
	}
	unhealthy := r.removeOldReplicas(maxScaleDown, func(set *appsv1.ReplicaSet) int32 { return *set.Spec.Replicas - set.Status.AvailableReplicas })
	spare := util.GetAvailableReplicaCountForReplicaSets(r.all()) - minAvailable
	healthy := r.removeOldReplicas(spare, func(set *appsv1.ReplicaSet) int32 { return *set.Spec.Replicas })
	return unhealthy || healthy
}

// removeOldReplicas scales the old ReplicaSets down by up to count in total, oldest first, and each by at most
// limit(set). It reports whether any changed.
func (r *rollout) removeOldReplicas(count int32, limit func(*appsv1.ReplicaSet) int32) (changed bool) {
	for _, set := range r.old {
		if n := min(count, limit(set)); n > 0 {
			r.resize(set, *set.Spec.Replicas-n)
			count -= n
			changed = true
		}
	}
	return changed
}

// finish cleans up if the rollout is complete.
func (r *rollout) finish() {
	if util.DeploymentComplete(r.deployment, &r.deployment.Status) {
		r.cleanup()
	}
}

// cleanup deletes the oldest empty ReplicaSets beyond revisionHistoryLimit.
func (r *rollout) cleanup() {
	if !util.HasRevisionHistoryLimit(r.deployment) {
		return
	}
	old := controller.FilterReplicaSets(r.old, func(set *appsv1.ReplicaSet) bool { return set.DeletionTimestamp == nil })
	sort.Sort(util.ReplicaSetsByRevision(old))
	excess := max(0, len(old)-int(*r.deployment.Spec.RevisionHistoryLimit))
	for _, set := range old[:excess] {
		if set.Status.Replicas == 0 && *set.Spec.Replicas == 0 && set.Generation <= set.Status.ObservedGeneration {
			r.toDelete = append(r.toDelete, set)
		}
	}
}

// computeStatus computes the replica counts and the Available condition.
func (r *rollout) computeStatus() {
	d, all := r.deployment, r.all()
	if r.failure != "" && util.HasProgressDeadline(d) {
		r.setProgressing(&d.Status, corev1.ConditionFalse, util.FailedRSCreateReason, r.failure)
	}
	available := util.GetAvailableReplicaCountForReplicaSets(all)
	r.status = appsv1.DeploymentStatus{
		ObservedGeneration: d.Generation, CollisionCount: d.Status.CollisionCount,
		Replicas:            util.GetActualReplicaCountForReplicaSets(all),
		UpdatedReplicas:     util.GetActualReplicaCountForReplicaSets([]*appsv1.ReplicaSet{r.current}),
		ReadyReplicas:       util.GetReadyReplicaCountForReplicaSets(all),
		AvailableReplicas:   available,
		UnavailableReplicas: max(0, util.GetReplicaCountForReplicaSets(all)-available),
		TerminatingReplicas: util.GetTerminatingReplicaCountForReplicaSets(all),
		Conditions:          slices.Clone(d.Status.Conditions),
	}
	availability := r.condition(appsv1.DeploymentAvailable, corev1.ConditionTrue, util.MinimumReplicasAvailable, "Deployment has minimum availability.")
	if available < *d.Spec.Replicas-util.MaxUnavailable(*d) {
		availability = r.condition(appsv1.DeploymentAvailable, corev1.ConditionFalse, util.MinimumReplicasUnavailable, "Deployment does not have minimum availability.")
	}
	util.SetDeploymentCondition(&r.status, availability)
}

func (r *rollout) condition(kind appsv1.DeploymentConditionType, status corev1.ConditionStatus, reason, message string) appsv1.DeploymentCondition {
	at := metav1.NewTime(r.now.Truncate(time.Second))
	return appsv1.DeploymentCondition{Type: kind, Status: status, LastUpdateTime: at, LastTransitionTime: at, Reason: reason, Message: message}
}

func (r *rollout) setProgressing(s *appsv1.DeploymentStatus, status corev1.ConditionStatus, reason, message string) {
	util.SetDeploymentCondition(s, r.condition(appsv1.DeploymentProgressing, status, reason, message))
}

// computeRolloutStatus is computeStatus plus the Progressing and ReplicaFailure conditions.
func (r *rollout) computeRolloutStatus() {
	r.computeStatus()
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

// progress sets the Progressing condition to complete, progressing or timed out.
func (r *rollout) progress() {
	d := r.deployment
	if r.failure != "" {
		return // computeStatus has already put the failure in the condition
	}
	previous := util.GetDeploymentCondition(d.Status, appsv1.DeploymentProgressing)
	if previous != nil && previous.Reason == util.NewRSAvailableReason && r.status.Replicas == r.status.UpdatedReplicas {
		return // already complete
	}
	subject := fmt.Sprintf("Deployment %q", d.Name)
	if r.current != nil {
		subject = fmt.Sprintf("ReplicaSet %q", r.current.Name)
	}
	switch {
	case util.DeploymentComplete(d, &r.status):
		r.setProgressing(&r.status, corev1.ConditionTrue, util.NewRSAvailableReason, subject+" has successfully progressed.")
	case util.DeploymentProgressing(d, &r.status), r.mustRecordWait(previous): // always refreshed: the deadline counts from the last update
		c := r.condition(appsv1.DeploymentProgressing, corev1.ConditionTrue, util.ReplicaSetUpdatedReason, subject+" is progressing.")
		if previous != nil && previous.Status == c.Status {
			c.LastTransitionTime = previous.LastTransitionTime
		}
		// Remove it first, because SetDeploymentCondition ignores a condition with the same status and reason.
		util.RemoveDeploymentCondition(&r.status, appsv1.DeploymentProgressing)
		util.SetDeploymentCondition(&r.status, c)
	case r.deadline() < 0:
		r.setProgressing(&r.status, corev1.ConditionFalse, util.TimedOutReason, subject+" has timed out progressing.")
	}
}

// mayWait reports whether the progress deadline is running while pods terminate.
func (r *rollout) mayWait() bool {
	return r.deadline() != 0 && ptr.Deref(r.status.TerminatingReplicas, 0) > 0
}

// mustRecordWait reports whether the deadline must restart, because the new pods have had no chance to start.
// It restarts when the wait ends. It also restarts whenever half of it has passed, because a new leader can miss that end.
func (r *rollout) mustRecordWait(progressing *appsv1.DeploymentCondition) bool {
	if r.deadline() == 0 {
		return false
	}
	updated := progressing.LastUpdateTime.Time
	age := r.clockAnchors.Age(updated, r.now)
	if age < time.Second { // a restart would not change the timestamp
		return false
	}
	if r.mayWait() && r.waitsForOldPods() {
		r.waitedAfter = updated
		return age >= r.deadline()
	}
	return updated.Equal(r.waitedAfter)
}

// deadline returns the time left until the progress deadline. It is negative if the deadline has passed, and 0
// if none applies.
func (r *rollout) deadline() time.Duration {
	d := r.deployment
	c := util.GetDeploymentCondition(r.status, appsv1.DeploymentProgressing)
	switch {
	case !util.HasProgressDeadline(d), c == nil, d.Spec.Paused, d.DeletionTimestamp != nil:
		return 0
	case c.Reason == util.NewRSAvailableReason, c.Reason == util.TimedOutReason:
		return 0
	}
	rest := time.Duration(*d.Spec.ProgressDeadlineSeconds)*time.Second - r.clockAnchors.Age(c.LastUpdateTime.Time, r.now)
	if rest >= 0 {
		rest += time.Millisecond // wake up just after the deadline
	}
	return rest
}
