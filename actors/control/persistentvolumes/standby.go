package persistentvolumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/messages"
)

// A standby copy is a copy of a volume on a second node, updated on a schedule, for failover. In the status,
// Copy is its location and Copied the time of its data. Replacement is a new copy that is built while Copy's
// node is down. Each update raises the disks' generation number; CopyNewer means that the volume's own disk
// has fallen behind the copy, which must then not be overwritten.

const (
	// replaceAfter is how long the node of a standby copy may be down before another node gets a copy.
	replaceAfter = time.Minute
	// overdueAfter is the delay after which a copy or a backup is off its schedule.
	overdueAfter = 10 * time.Minute

	dataRolledBack = "DataRolledBack"
)

// maintainStandby creates, updates, replaces and removes the standby copy.
func (v *volume) maintainStandby() []command.Change {
	if changes := v.trackPlannedStop(); changes != nil {
		return changes
	}
	status, options := &v.status, v.options
	standby := availabilityOf(v.node(status.Copy.Node))
	if standby == nodeReachable || status.Copy.Disk == "" {
		v.standbyDownSince = time.Time{}
	}
	switch {
	case !v.diskReachable(): // the copy may be all that there is
		v.generationsCompared = false
		return nil
	case status.Copy.Path != "" && !v.generationsCompared:
		return v.compareGenerations()
	case options.CopySchedule == nil, v.claim == nil:
		return v.dropCopy()
	case status.Copy.Disk == "":
		return v.placeCopy(&status.Copy)
	case status.CopyNewer && standby != nodeRemoved:
		return nil
	case standby >= nodeOutOfService, v.copyRequestedElsewhere():
		// The copy's node is out of service or deleted, or the user wants another. A later reconcile places a new
		// copy.
		return v.dropCopy()
	case status.Replacement.Disk != "":
		noLongerNeeded := standby == nodeReachable && !v.siblingCopyOn(status.Replacement.Node)
		if noLongerNeeded || v.checkNodes(status.Replacement.Node) != nil {
			return v.abandonCopy(&status.Replacement)
		}
		return v.updateCopy(&status.Replacement)
	case standby != nodeReachable:
		if v.standbyDownSince = cmp.Or(v.standbyDownSince, v.now); v.reachedOrRequeue(v.standbyDownSince.Add(replaceAfter)) {
			return v.placeCopy(&status.Replacement)
		}
	case status.Copied.IsZero() || v.needsLastCopy() || v.scheduleDue(options.CopySchedule, status.Copied):
		return v.updateCopy(&status.Copy)
	}
	return nil
}

// copyRequestedElsewhere reports whether the options name a different, usable node for the standby copy.
func (v *volume) copyRequestedElsewhere() bool {
	to := v.options.CopyTo
	differs := to != "" && to != v.status.Copy.Node && to != v.status.Node
	return differs && v.checkNodes(to) == nil && !witness.Is(v.node(to))
}

// siblingCopyOn reports whether another volume of the pod has its standby copy on node. A pod can
// fail over only if all its copies are on one node.
func (v *volume) siblingCopyOn(node string) bool {
	return slices.ContainsFunc(v.siblingVolumes(), func(other persistent.Status) bool { return other.Copy.Node == node })
}

// placeCopy chooses a node for target: the configured one, else that of the pod's other copies, else the
// next by name on which the pod could run.
func (v *volume) placeCopy(target *persistent.Place) []command.Change {
	var names []string
	for _, key := range keysOf(v.hub, "nodes") {
		names = append(names, key.Name)
	}
	own, _ := slices.BinarySearch(names, v.status.Node)
	names = slices.Concat(names[own:], names[:own])
	for _, other := range v.siblingVolumes() {
		names = slices.Insert(names, 0, other.Copy.Node, other.Replacement.Node)
	}
	if named := v.options.CopyTo; named != "" && named != v.status.Node {
		names = []string{named}
	}
	for _, name := range names {
		n := v.node(name)
		eligible := name != v.status.Node && availabilityOf(n) == nodeReachable && !witness.Is(n)
		if eligible && v.reachedOrRequeue(v.noSpaceAt[name].Add(refusalTTL)) &&
			(len(v.pods) > 0 || !n.Spec.Unschedulable) && // just after a failover there is no pod to check
			!slices.ContainsFunc(v.pods, func(p *corev1.Pod) bool { return placementObstacle(v.hub, n, p) != "" }) {
			*target = v.newPlace(name)
			return v.saveStatus()
		}
	}
	v.reachedOrRequeue(v.now.Add(refusalTTL / 4)) // changes of taints and labels do not wake this actor
	return nil
}

// updateCopy copies the volume to the status's Copy or Replacement.
func (v *volume) updateCopy(target *persistent.Place) []command.Change {
	if target.Path == "" {
		return v.createCopyDisk(target)
	}
	s := &v.status
	// The key restarts an update that began before the pods stopped.
	lastCopy := v.lastCopyAfterUpdate()
	done, op := ensureTask(&v.tasks, copying, fmt.Sprint(target.Disk, s.Copied, v.options.LongestPause, lastCopy), v.copyTo(*target, messages.CopyMode_COPY_MODE_PAUSED))
	switch {
	case errors.Is(op.err, errTargetGone):
		return v.abandonCopy(target)
	case errors.Is(op.err, errStandbyRolledBack):
		return v.forgetCopyTime()
	case status.Code(op.err) == codes.DataLoss, errors.Is(op.err, errTargetLive):
		if v.generationsCompared = false; target == &s.Replacement {
			return v.abandonCopy(target)
		}
		return v.compareGenerations()
	case done == nil:
		return nil
	}
	s.Copied, s.CopyTook, s.Generation = op.began, done.Took.AsDuration(), done.Generation
	s.LastCopy = lastCopy
	if target == &s.Copy {
		return v.saveStatus()
	}
	old := s.Copy
	old.Superseded = done.Generation
	v.discard(old)
	s.Copy, s.Replacement = s.Replacement, persistent.Place{}
	return v.saveStatus(v.event(corev1.EventTypeNormal, "StandbyReplaced", "The standby copy is now on node %s, because node %s went down", s.Copy.Node, old.Node))
}

// createCopyDisk creates the empty disk of a copy. A node that cannot do so is avoided for refusalTTL.
func (v *volume) createCopyDisk(target *persistent.Place) []command.Change {
	made, op := ensureTask(&v.tasks, copying, target.Disk, v.makeDisk(*target))
	if op.failedPermanently() {
		v.noSpaceAt[target.Node] = v.now
		return append(v.abandonCopy(target), v.failureEvent(copying, op.err))
	}
	if made == nil {
		return nil
	}
	target.Path = made.Path
	return v.saveStatus()
}

// abandonCopy discards the status's Copy or Replacement.
func (v *volume) abandonCopy(at *persistent.Place) []command.Change {
	if at == &v.status.Copy {
		return v.dropCopy()
	}
	v.discardReplacement()
	return v.saveStatus()
}

// compareGenerations finds out whether the disk is older than its standby copy, as after the restore
// of a VM snapshot. It also asks the standby's node, because the snapshot may have included the status.
func (v *volume) compareGenerations() []command.Change {
	type result struct {
		generation uint64 // of the copy
		newer      bool
	}
	status, recorded, reachable := &v.status, v.status, v.checkNodes(v.status.Copy.Node) == nil
	found, _ := ensureTask(&v.tasks, copying, fmt.Sprint("compare", status.Disk, status.Copy.Disk, reachable), func(ctx context.Context) (*result, error) {
		generation, failedOver := recorded.Generation, false
		if reachable {
			standby, err := v.getDisk(ctx, recorded.Copy)
			if err != nil {
				return nil, err
			}
			generation = max(generation, standby.GetGeneration())
			failedOver = standby.GetLive() // a pod has used the copy, so the status predates a failover
		}
		primary, err := v.getDisk(ctx, recorded.Place)
		if primary == nil {
			return nil, cmp.Or(err, fmt.Errorf("its data is not on node %s", recorded.Node))
		}
		rolledBack := primary.Generation != nil && *primary.Generation < generation
		return &result{generation, rolledBack || failedOver}, nil
	})
	switch {
	case found == nil:
		return nil
	case found.newer == status.CopyNewer: // also once the write below has succeeded
		v.generationsCompared = true
		delete(v.taskByKind, copying) // the next comparison must not reuse this result
		return v.maintainStandby()
	}
	if status.CopyNewer, status.Generation = found.newer, found.generation; !status.CopyNewer || v.claim == nil {
		return v.saveStatus()
	}
	v.discardReplacement()
	return v.saveStatus(v.event(corev1.EventTypeWarning, dataRolledBack, "The volume %s", v.rolledBackAdvice()))
}

func (v *volume) rolledBackAdvice() phrase.Text {
	return phrase.Format("went back to older data on node %s, as after the restore of a VM snapshot or a state snapshot. The standby copy on node %s has writes that the volume lacks, and is no longer updated. "+
		`To switch to the copy, run %s. To keep the current data, set the annotation troupe.sh/copy-schedule to "never" and then back`,
		v.status.Node, v.status.Copy.Node, phrase.AdminCommand("troupe volume failover --force -n "+v.claim.Namespace+" "+v.claim.Name))
}

// standbyOverdue reports whether the volume should have a recent standby copy and has none.
func (v *volume) standbyOverdue() bool {
	status, schedule := v.status, v.options.CopySchedule
	switch {
	case v.claim == nil || schedule == nil || status.Job != nil:
		return false
	case v.checkNodes(status.Copy.Node) != nil:
		return true
	case status.Copied.IsZero():
		op := v.taskByKind[copying]
		return op != nil && v.reachedOrRequeue(cmp.Or(op.began, v.now).Add(longestTransfer))
	}
	tooOldForFailover := v.options.FailOver && v.diskReachable() && v.reachedOrRequeue(status.Copied.Add(v.maxCopyAge(status)))
	return tooOldForFailover || v.reachedOrRequeue(v.copyDeadline())
}

// copyDeadline returns when the next update of an existing standby copy becomes overdue.
func (v *volume) copyDeadline() time.Time {
	return v.options.CopySchedule.Next(v.status.Copied.UTC()).Add(overdueAfter)
}
