package persistentvolumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/messages"
)

// Automatic failover switches a volume whose node has failed to its standby copy on another node. That is
// safe only if the volume is fenced: its pods are at-most-once pods, which a node kills when its lease from
// the leader expires. In the status, Copy is the standby's location and Copied the time of its data.

// copyMargin is how long an update of a standby copy may be delayed without preventing automatic failover.
const copyMargin = time.Minute

// failOver submits a failover request if the volume fails over automatically.
func (v *volume) failOver() []command.Change {
	status := v.status
	if v.checkNodes(status.Node) == nil {
		v.nodeDownSince = time.Time{}
		return nil
	}
	v.nodeDownSince = cmp.Or(v.nodeDownSince, v.now)
	due := status.FailsOver() && v.reachedOrRequeue(v.nodeDownSince.Add(v.options.FailOverAfter))
	if !due || !v.standbyVerified || !v.fenced() {
		return nil
	}
	// A failover loses the newest writes, so it happens only for a replacement pod that waits to be scheduled. A pod
	// that is still on the lost node tolerates the outage, or is not fenced yet.
	podWaiting := len(v.scheduledPods()) == 0 && len(v.pods) > 0
	if !podWaiting || !v.reachedOrRequeue(v.failoverRequested.Add(refusalTTL/4)) {
		return nil
	}
	if v.failoverRequested = v.now; v.checkAutoFailover() != nil || v.failoverObstacle() != nil {
		v.reachedOrRequeue(v.now.Add(refusalTTL / 4)) // changes of taints, labels and other volumes do not wake this actor
		return nil
	}
	updated := v.pv.DeepCopy()
	persistent.Ask(updated, persistent.Request{ID: string(v.newID()), Verb: persistent.FailOver})
	return []command.Change{command.Replace(v.pv, updated)}
}

// checkAutoFailover returns why the volume of a lost node does not fail over automatically. The volumes
// of a pod fail over together or not at all.
func (v *volume) checkAutoFailover() error {
	if err := v.checkCopy(v.status); err != nil {
		return err
	}
	for _, other := range v.siblingVolumes() {
		if other.Node != v.status.Copy.Node && v.checkCopy(other) != nil {
			return errors.New("another volume of its pod does not")
		}
	}
	if op := v.taskByKind[verifying]; op != nil && op.err != nil {
		return fmt.Errorf("the check of the copy failed and is being retried: %w", op.err)
	}
	return nil
}

// checkCopy returns why the standby copy in s must not take over automatically.
func (v *volume) checkCopy(s persistent.Status) error {
	failedAt := cmp.Or(v.nodeDownSince, v.now)
	if since := downSince(v.node(s.Node)); since != nil && since.Before(failedAt) {
		failedAt = *since
	}
	switch limit := v.maxCopyAge(s); {
	case !s.FailsOver():
		return errors.New("a pod that is not fenced may still use it")
	case s.CopyNewer:
		return errors.New("the copy has not been updated since the volume went back to older data")
	case v.lacksLastCopy(s):
		return errLastCopyMissing
	case s.Copied.Equal(unknownTime):
		return errStandbyRolledBack
	case s.Copied.After(failedAt.Add(maxSkew)):
		return errors.New("a clock was wrong, so the age of the copy is unknown")
	case failedAt.Sub(s.Copied) > limit:
		return fmt.Errorf("the copy is older than the limit of %s (troupe.sh/failover-max-age)", limit.Round(time.Second))
	}
	return nil
}

// maxCopyAge is the age of the standby copy in s, when its volume's node is marked as down, up to
// which the volume fails over automatically. By default, the copy must have kept to its schedule.
func (v *volume) maxCopyAge(s persistent.Status) time.Duration {
	o, _ := volumepolicy.OptionsOf(s.Parameters, s.Annotations) // the API has validated both
	if o.MaxCopyAge > 0 || o.CopySchedule == nil {
		return o.MaxCopyAge
	}
	detection := liveness.Patience{Silence: v.failureDetectionTime}.For(v.node(s.Node)).Silence
	return o.CopySchedule.Next(s.Copied.UTC()).Sub(s.Copied) + 2*s.CopyTook + detection + copyMargin
}

// fenced reports whether it is certain that no pod uses the volume on its lost node: the node is marked out of
// service or deleted, or its lease has expired and only at-most-once pods could use the volume.
func (v *volume) fenced() bool {
	p := availabilityOf(v.node(v.status.Node))
	return p >= nodeOutOfService || p == nodeLeaseExpired && v.status.FailsOver()
}

// activateFailover sets Status.Fenced for a PVC that has turned on automatic failover. Only the node
// knows when that is safe: a pod may have been force-deleted, or annotated after it started.
func (v *volume) activateFailover() []command.Change {
	status := &v.status
	wanted := v.options.FailOver && v.unfencedPod() == nil
	if status.Fenced && !wanted {
		status.Fenced = false
		return v.saveStatus()
	}
	if !wanted || status.FailsOver() || !v.diskReachable() {
		return nil
	}
	place, key := status.Place, status.Disk
	// A new key repeats the task, so the node is asked again whenever the pods change.
	for _, p := range v.scheduledPods() {
		key += fmt.Sprint(p.UID, p.Status.Phase)
	}
	if confirmed, _ := ensureTask(&v.tasks, fencing, key, func(ctx context.Context) (*messages.Disk, error) {
		d, err := v.getDisk(ctx, place)
		if err == nil && !d.GetFenced() {
			err = fmt.Errorf("node %s does not confirm that its pods are fenced: re-create the pods, and upgrade the node if it runs an earlier release", place.Node)
		}
		return d, err
	}); confirmed == nil {
		return nil
	}
	status.Fenced = true
	return v.saveStatus(v.event(corev1.EventTypeNormal, "FailoverActive", "Automatic failover is active: only at-most-once pods use the volume"))
}

func (v *volume) unfencedPod() *corev1.Pod {
	placed := v.scheduledPods()
	if i := slices.IndexFunc(placed, func(p *corev1.Pod) bool { return !api.AtMostOnce(p) }); i >= 0 {
		return placed[i]
	}
	return nil
}

// failoverInactive returns what the user must do for the automatic failover that the PVC requests.
func (v *volume) failoverInactive() error {
	switch p, op := v.unfencedPod(), v.taskByKind[fencing]; {
	case v.claim == nil || !v.options.FailOver:
	case v.status.Fenced && v.options.CopySchedule == nil:
		return errors.New("it has no standby copy: set the annotation troupe.sh/copy-schedule")
	case v.status.FailsOver():
	case p != nil:
		return fmt.Errorf(`pod %s started without fencing: re-create it, for example with "troupe delete pod -n %s %[1]s"`, p.Name, p.Namespace)
	case op != nil && op.wanted:
		return op.err
	}
	return nil
}
