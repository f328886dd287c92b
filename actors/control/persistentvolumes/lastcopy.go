package persistentvolumes

import (
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/persistent"
)

// Planned work on a node must lose no writes. When a volume's pods begin to stop on a node that is cordoned or
// stopping, Status.LastCopy becomes due, which prevents an automatic failover. Once they have stopped, the standby copy
// is updated, whatever its schedule. A node that fails without warning leaves no such record.

var errLastCopyMissing = errors.New("its node was drained or shut down, and the copy was not updated after the last writes")

// plannedStop is how far planned work on a volume's node has stopped its pods.
type plannedStop uint8

const (
	noPlannedStop plannedStop = iota // pods keep running, or can start
	podsStopping
	podsStopped
)

// plannedStopOf returns the stage for the non-terminal pods that use a volume on n.
func plannedStopOf(n *corev1.Node, pods []*corev1.Pod) plannedStop {
	switch nodecondition.StopStageOf(n) {
	case nodecondition.PodsStopped:
		return podsStopped
	case nodecondition.StoppingPods:
		if slices.ContainsFunc(pods, mayWriteInShutdown) {
			return podsStopping
		}
		return podsStopped // other volumes' pods can take the rest of the time
	}
	switch {
	case n == nil || !n.Spec.Unschedulable:
		return noPlannedStop
	case len(pods) == 0:
		return podsStopped
	case slices.ContainsFunc(pods, func(p *corev1.Pod) bool { return p.DeletionTimestamp != nil }):
		return podsStopping
	}
	return noPlannedStop
}

// mayWriteInShutdown reports whether p, whose node is stopping, can still run a container.
func mayWriteInShutdown(p *corev1.Pod) bool {
	statuses := slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses, p.Status.EphemeralContainerStatuses)
	hasExited := func(s corev1.ContainerStatus) bool { return s.State.Terminated != nil }
	return !shutdown.Affects(p) || len(slices.DeleteFunc(statuses, hasExited)) > 0
}

func (v *volume) plannedStop() plannedStop {
	return plannedStopOf(v.node(v.status.Node), v.scheduledPods())
}

// nextLastCopy returns the state of the last copy at a stage. Only a successful copy ends LastCopyDue.
func nextLastCopy(last persistent.LastCopy, stage plannedStop) persistent.LastCopy {
	switch {
	case stage == podsStopping, stage == podsStopped && last == "":
		return persistent.LastCopyDue
	case stage == noPlannedStop && last == persistent.LastCopyDone:
		return ""
	}
	return last
}

// trackPlannedStop records in the status whether the standby copy awaits its last update.
func (v *volume) trackPlannedStop() []command.Change {
	next := v.status.LastCopy
	switch {
	case v.status.Copy.Disk == "":
		next = ""
	case v.diskReachable():
		next = nextLastCopy(next, v.plannedStop())
	}
	if next == v.status.LastCopy {
		return nil
	}
	v.status.LastCopy = next
	return v.saveStatus()
}

// lastCopyAfterUpdate returns Status.LastCopy after an update of the standby copy that begins now.
func (v *volume) lastCopyAfterUpdate() persistent.LastCopy {
	switch v.plannedStop() {
	case podsStopping:
		return persistent.LastCopyDue
	case podsStopped:
		return persistent.LastCopyDone
	}
	return ""
}

// needsLastCopy reports whether an update of the standby copy would now allow an automatic failover again.
func (v *volume) needsLastCopy() bool {
	return v.status.LastCopy == persistent.LastCopyDue && v.plannedStop() != podsStopping
}

// lacksLastCopy reports whether the pods of the volume with status s have stopped cleanly without a later copy. The
// node's condition covers a stop that was not recorded, because the volume was being moved or the leader changed.
func (v *volume) lacksLastCopy(s persistent.Status) bool {
	nodeHasStopped := nodecondition.StopStageOf(v.node(s.Node)) != nodecondition.NotStopping
	return s.LastCopy == persistent.LastCopyDue || nodeHasStopped && s.LastCopy != persistent.LastCopyDone
}

// plannedStopChanged reports whether a node was cordoned or uncordoned, or has reached another stage of a stop.
func plannedStopChanged(was, is *corev1.Node) bool {
	return was.Spec.Unschedulable != is.Spec.Unschedulable || nodecondition.StopStageOf(was) != nodecondition.StopStageOf(is)
}
