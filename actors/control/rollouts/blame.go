package rollouts

import (
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/api/trial"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/runtime/container"
)

const (
	// trialStartWait is how long a rollback waits for the rebalancer to start a trial. If none has started by then,
	// none is possible.
	trialStartWait = 5 * time.Second
	// nodeCheckWait is how long a rollback for a start error waits for the node to fail its test container.
	// That takes five checks in a row, and an inconclusive one restarts their count.
	nodeCheckWait = 150 * time.Second
	// recoveryTime is how long a node's fault still excuses its pods. It covers the longest back-off and a start.
	recoveryTime = 10 * time.Minute
	// confirmingExits on a second node show that a crash loop does not depend on the node.
	confirmingExits = 2

	startErrorReason = "StartError"
)

// blame tells a bad template from a bad node during one rollout.
type blame struct {
	faultyNodes  map[string]time.Time // when each was last seen to be faulty with an unready, updated pod
	waitingSince time.Time            // when a crash loop began to wait for a trial or a node check
	earlierExits earlierExits
}

// updateFaultyNodes notes the nodes that are known to keep updated pods from working.
func (b *blame) updateFaultyNodes(pass *reconcilePass) {
	if b.faultyNodes == nil {
		b.faultyNodes = map[string]time.Time{}
	}
	for _, pod := range pass.updatedPods {
		if isReady(pod) {
			continue
		}
		node := journal.MustGet[*corev1.Node](pass.hub, "", pod.Spec.NodeName)
		failsCheck := node != nil && nodecheck.Fails(node)
		if failsCheck || slices.ContainsFunc(trial.Statuses(pod), startTimedOut) {
			b.faultyNodes[pod.Spec.NodeName] = pass.now
		}
	}
	if moved := pass.findTrial(trial.Succeeded); moved != nil {
		b.faultyNodes[moved.From] = pass.now
	}
	maps.DeleteFunc(b.faultyNodes, func(_ string, seen time.Time) bool { return !pass.requeueIfBefore(seen.Add(recoveryTime)) })
}

func (b *blame) isOnFaultyNode(pod *corev1.Pod) bool {
	_, faulty := b.faultyNodes[pod.Spec.NodeName]
	return faulty
}

// excusesCrashLoop reports whether the node of pod is, or may yet turn out to be, the cause of the crash loop of c.
func (b *blame) excusesCrashLoop(pass *reconcilePass, pod *corev1.Pod, c corev1.ContainerStatus) bool {
	if b.isOnFaultyNode(pod) {
		return true
	}
	elsewhere := slices.DeleteFunc(slices.Clone(pass.updatedPods), func(other *corev1.Pod) bool {
		return other.Spec.NodeName == pod.Spec.NodeName || b.isOnFaultyNode(other)
	})
	singleNode := len(pass.hub.List("nodes", "")) < 2
	if singleNode || slices.ContainsFunc(elsewhere, b.crashesRepeatedly) || pass.findTrial(trial.Failed) != nil {
		return false
	}
	worksElsewhere := slices.ContainsFunc(elsewhere, func(other *corev1.Pod) bool { return trial.Works(other, pass.now) })
	if worksElsewhere || pass.findTrial(trial.Running) != nil {
		return true
	}
	if b.waitingSince.IsZero() {
		b.waitingSince = pass.now
	}
	if trial.ExitsOf(pod, c).Last.Reason == startErrorReason {
		return pass.requeueIfBefore(b.waitingSince.Add(nodeCheckWait))
	}
	_, mayGetTrial := pass.Object.(*appsv1.Deployment)
	return mayGetTrial && pass.requeueIfBefore(b.waitingSince.Add(trialStartWait))
}

// excusesStall reports whether a trial is running, or faulty nodes explain the missed deadline. They excuse no
// workload that is down, because a rollback replaces its pods and so may bring it back.
func (b *blame) excusesStall(pass *reconcilePass, deadline time.Duration) bool {
	if pass.findTrial(trial.Running) != nil {
		return true
	}
	if len(b.faultyNodes) == 0 || countReady(pass.pods) == 0 {
		return false
	}
	stalledOnHealthyNode := func(pod *corev1.Pod) bool {
		return !isReady(pod) && !b.isOnFaultyNode(pod) && !pass.requeueIfBefore(pod.CreationTimestamp.Add(deadline))
	}
	return !slices.ContainsFunc(pass.updatedPods, stalledOnHealthyNode)
}

func startTimedOut(c corev1.ContainerStatus) bool {
	return c.State.Waiting != nil && c.State.Waiting.Reason == container.ReasonStartTimedOut
}

func (b *blame) crashesRepeatedly(pod *corev1.Pod) bool {
	return slices.ContainsFunc(trial.Statuses(pod), func(c corev1.ContainerStatus) bool {
		exits := b.earlierExits.exitsOf(pod, c)
		return exits.Crashing && exits.Count >= confirmingExits
	})
}

// findTrial returns a trial of the current template with the given outcome, or nil.
func (w *workload) findTrial(outcome trial.Outcome) *trial.Record {
	for _, pod := range w.updatedPods {
		if r := trial.Of(pod); r != nil && r.Outcome == outcome {
			return r
		}
	}
	return nil
}
