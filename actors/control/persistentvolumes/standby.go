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

const (
	// replaceAfter is how long the node of a standby copy may be down before another node gets a copy.
	replaceAfter = time.Minute
	// late is the delay after which a copy or a backup is off its schedule.
	late = 10 * time.Minute

	dataRolledBack = "DataRolledBack"
)

// maintainStandby creates, updates, replaces and removes the standby copy.
func (v *volume) maintainStandby() []command.Change {
	s, o := &v.status, v.options
	standby := presenceOf(v.node(s.Copy.Node))
	if standby == nodeReachable || s.Copy.Disk == "" {
		v.standbyLost = time.Time{}
	}
	switch {
	case !v.usable(): // the copy may be all that there is
		v.compared = false
		return nil
	case s.Copy.Path != "" && !v.compared:
		return v.compareGenerations()
	case o.CopySchedule == nil, v.claim == nil:
		return v.dropCopy()
	case s.Copy.Disk == "":
		return v.placeCopy(&s.Copy)
	case s.CopyNewer && standby != nodeRemoved:
		return nil
	case standby >= nodeOutOfService, v.copyRequestedElsewhere():
		return v.dropCopy()
	case s.Replacement.Disk != "" && (standby == nodeReachable && !v.siblingCopyOn(s.Replacement.Node) || v.unavailable(s.Replacement.Node) != nil):
		return v.abandon(&s.Replacement)
	case s.Replacement.Disk != "":
		return v.updateCopy(&s.Replacement)
	case standby != nodeReachable:
		if v.standbyLost = cmp.Or(v.standbyLost, v.now); v.reached(v.standbyLost.Add(replaceAfter)) {
			return v.placeCopy(&s.Replacement)
		}
	case s.Copied.IsZero() || v.due(o.CopySchedule, s.Copied):
		return v.updateCopy(&s.Copy)
	}
	return nil
}

// copyRequestedElsewhere reports whether the options name a different, usable node for the standby copy.
func (v *volume) copyRequestedElsewhere() bool {
	to := v.options.CopyTo
	differs := to != "" && to != v.status.Copy.Node && to != v.status.Node
	return differs && v.unavailable(to) == nil && !witness.Is(v.node(to))
}

// siblingCopyOn reports whether another volume of the pod has its standby copy on node. A pod can
// fail over only if all its copies are on one node.
func (v *volume) siblingCopyOn(node string) bool {
	return slices.ContainsFunc(v.siblings(), func(other persistent.Status) bool { return other.Copy.Node == node })
}

// placeCopy chooses a node for to: the configured one, else that of the pod's other copies, else
// the next by name on which the pod could run.
func (v *volume) placeCopy(to *persistent.Place) []command.Change {
	var names []string
	for _, key := range keysOf(v.hub, "nodes") {
		names = append(names, key.Name)
	}
	own, _ := slices.BinarySearch(names, v.status.Node)
	names = slices.Concat(names[own:], names[:own])
	for _, other := range v.siblings() {
		names = slices.Insert(names, 0, other.Copy.Node, other.Replacement.Node)
	}
	if named := v.options.CopyTo; named != "" && named != v.status.Node {
		names = []string{named}
	}
	for _, name := range names {
		n := v.node(name)
		eligible := name != v.status.Node && presenceOf(n) == nodeReachable && !witness.Is(n)
		if eligible && v.reached(v.full[name].Add(refusalTTL)) &&
			(len(v.pods) > 0 || !n.Spec.Unschedulable) && // just after a failover there is no pod to check
			!slices.ContainsFunc(v.pods, func(p *corev1.Pod) bool { return placementObstacle(v.hub, n, p) != "" }) {
			*to = v.newPlace(name)
			return v.save()
		}
	}
	v.reached(v.now.Add(refusalTTL / 4)) // changes of taints and labels do not wake this actor
	return nil
}

// updateCopy copies the volume to the status's Copy or Replacement.
func (v *volume) updateCopy(to *persistent.Place) []command.Change {
	if to.Path == "" {
		return v.makeCopy(to)
	}
	s := &v.status
	done, e := ensureTask(&v.tasks, copying, fmt.Sprint(to.Disk, s.Copied, v.options.LongestPause), v.copyTo(*to, messages.CopyMode_COPY_MODE_PAUSED))
	switch {
	case errors.Is(e.err, errTargetGone):
		return v.abandon(to)
	case errors.Is(e.err, errStandbyRolledBack):
		return v.forgetCopyTime()
	case status.Code(e.err) == codes.DataLoss:
		if v.compared = false; to == &s.Replacement {
			return v.abandon(to)
		}
		return v.compareGenerations()
	case done == nil:
		return nil
	}
	s.Copied, s.CopyTook, s.Generation = e.began, done.Took.AsDuration(), done.Generation
	if to == &s.Copy {
		return v.save()
	}
	old := s.Copy
	old.Superseded = done.Generation
	v.discard(old)
	s.Copy, s.Replacement = s.Replacement, persistent.Place{}
	return v.save(v.event(corev1.EventTypeNormal, "StandbyReplaced", "The standby copy is now on node %s, because node %s went down", s.Copy.Node, old.Node))
}

func (v *volume) makeCopy(to *persistent.Place) []command.Change {
	made, e := ensureTask(&v.tasks, copying, to.Disk, v.makeDisk(*to))
	if e.failedPermanently() {
		v.full[to.Node] = v.now
		return append(v.abandon(to), v.failed(copying, e.err))
	}
	if made == nil {
		return nil
	}
	to.Path = made.Path
	return v.save()
}

// abandon discards the status's Copy or Replacement.
func (v *volume) abandon(at *persistent.Place) []command.Change {
	if at == &v.status.Copy {
		return v.dropCopy()
	}
	v.discardReplacement()
	return v.save()
}

// compareGenerations finds out whether the disk is older than its standby copy, as after the restore
// of a VM snapshot. It also asks the standby's node, because the snapshot may have included the status.
func (v *volume) compareGenerations() []command.Change {
	type result struct {
		generation uint64 // of the copy
		newer      bool
	}
	s, was, reachable := &v.status, v.status, v.unavailable(v.status.Copy.Node) == nil
	found, _ := ensureTask(&v.tasks, copying, fmt.Sprint("compare", s.Disk, s.Copy.Disk, reachable), func(ctx context.Context) (*result, error) {
		generation := was.Generation
		if reachable {
			standby, err := v.lookUp(ctx, was.Copy)
			if err != nil {
				return nil, err
			}
			generation = max(generation, standby.GetGeneration())
		}
		primary, err := v.lookUp(ctx, was.Place)
		if primary == nil {
			return nil, cmp.Or(err, fmt.Errorf("its data is not on node %s", was.Node))
		}
		return &result{generation, primary.Generation != nil && *primary.Generation < generation}, nil
	})
	switch {
	case found == nil:
		return nil
	case found.newer == s.CopyNewer: // also once the write below has succeeded
		v.compared = true
		delete(v.all, copying) // the next comparison must not reuse this result
		return v.maintainStandby()
	}
	if s.CopyNewer, s.Generation = found.newer, found.generation; !s.CopyNewer || v.claim == nil {
		return v.save()
	}
	v.discardReplacement()
	return v.save(v.event(corev1.EventTypeWarning, dataRolledBack, "The volume %s", v.rolledBackAdvice()))
}

func (v *volume) rolledBackAdvice() phrase.Text {
	return phrase.Format("went back to older data on node %s, as after the restore of a VM snapshot. The standby copy on node %s has writes that the volume lacks, and is no longer updated. "+
		`To switch to the copy, run %s. To keep the current data, set the annotation troupe.sh/copy-schedule to "never" and then back`,
		v.status.Node, v.status.Copy.Node, phrase.AdminCommand("troupe volume failover --force -n "+v.claim.Namespace+" "+v.claim.Name))
}

// standbyOverdue reports whether the volume should have a recent standby copy and has none.
func (v *volume) standbyOverdue() bool {
	s, schedule := v.status, v.options.CopySchedule
	switch {
	case v.claim == nil || schedule == nil || s.Job != nil:
		return false
	case v.unavailable(s.Copy.Node) != nil:
		return true
	case s.Copied.IsZero():
		e := v.all[copying]
		return e != nil && v.reached(cmp.Or(e.began, v.now).Add(longestTransfer))
	}
	tooOldForFailover := v.options.FailOver && v.usable() && v.reached(s.Copied.Add(v.maxCopyAge(s)))
	return tooOldForFailover || v.reached(v.copyDeadline())
}

// copyDeadline returns when the next update of an existing standby copy becomes overdue.
func (v *volume) copyDeadline() time.Time {
	return v.options.CopySchedule.Next(v.status.Copied.UTC()).Add(late)
}
