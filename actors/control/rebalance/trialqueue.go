package rebalance

import (
	"cmp"
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/rebalance"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/api/trial"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// This file selects the pods that get a trial. A failing pod is queued, and examined once its namespace has a turn.
// If it cannot have a trial then, its next failure queues it again, so nothing is polled.

const (
	// maxTrials limits the concurrent trials. Each is in another namespace, so that one tenant cannot occupy all.
	maxTrials = 2
	// placementRetry is how long a workload is skipped after no other node had room, because that search is costly.
	placementRetry = time.Minute

	revisionAnnotation = "deployment.kubernetes.io/revision"
	// rolledOutReason is the reason of a Deployment's Progressing condition after a rollout. It stays if pods fail later.
	rolledOutReason = "NewReplicaSetAvailable"
)

// trialQueue holds the failing pods, with their namespaces in the order of their turns.
type trialQueue struct {
	namespaces []string
	pods       map[string]map[string]bool // names, by namespace
}

func (q *trialQueue) add(pod *corev1.Pod) {
	if q.pods[pod.Namespace] == nil {
		q.pods[pod.Namespace] = map[string]bool{}
		q.namespaces = append(q.namespaces, pod.Namespace)
	}
	q.pods[pod.Namespace][pod.Name] = true
}

// endTurn moves a namespace to the end of the queue, or removes it if none of its pods is left.
func (q *trialQueue) endTurn(namespace string) {
	q.namespaces = slices.DeleteFunc(q.namespaces, func(other string) bool { return other == namespace })
	if len(q.pods[namespace]) > 0 {
		q.namespaces = append(q.namespaces, namespace)
	} else {
		delete(q.pods, namespace)
	}
}

// Reset implements [reconcile.Follower].
func (s *state) Reset() {
	s.history = newFailureHistory()
	s.queue = trialQueue{pods: map[string]map[string]bool{}}
	if s.otherNode == nil {
		return
	}
	for _, stored := range s.hub.List("events", "") {
		s.history.recordStop(s.hub, stored)
		if e, pod := failedStartIn(stored); e != nil {
			s.history.addEvent(pod, e)
		}
	}
	for _, stored := range s.hub.List("pods", "") {
		if pod := journal.DecodeOrSkip[*corev1.Pod](stored); pod != nil {
			s.history.countFromLastExit(pod)
			s.observePod(pod)
		}
	}
}

// Changed implements [reconcile.Follower].
func (s *state) Changed(changes []journal.Changed) {
	for _, c := range changes { // first, because a node's commit can have an exit before the Event that explains it
		s.history.recordStop(s.hub, c.New)
	}
	for _, c := range changes {
		switch key := cmp.Or(c.New, c.Old).Key; {
		case key.Resource == "events":
			s.observeEvent(c)
		case key.Resource == "pods" && c.New != nil:
			s.observePod(journal.DecodeOrSkip[*corev1.Pod](c.New))
		case key.Resource == "pods":
			delete(s.history.earlierExits, key)
			delete(s.history.lastStops, key)
			delete(s.queue.pods[key.Namespace], key.Name)
		}
	}
}

func (s *state) observeEvent(c journal.Changed) {
	if e, pod := failedStartIn(c.Old); e != nil {
		s.history.removeEvent(pod, e)
	}
	if e, pod := failedStartIn(c.New); e != nil {
		s.history.addEvent(pod, e)
		s.observePod(journal.LookupOrSkip[*corev1.Pod](s.hub, pod))
	}
}

// observePod queues pod if it keeps failing. pod can be nil.
func (s *state) observePod(pod *corev1.Pod) {
	if pod == nil {
		return
	}
	s.history.resetCounts(pod)
	if s.history.failureOf(pod).count >= trial.MaxFailures {
		s.queue.add(pod)
	}
}

// startNextTrial returns the writes of [state.startTrial] for the first queued pod that has any.
func (s *state) startNextTrial(now time.Time) []command.Change {
	busy := map[string]bool{}
	for _, t := range s.trials {
		if !t.trial.yielded {
			busy[t.Namespace] = true
		}
	}
	if len(busy) >= maxTrials {
		return nil
	}
	for _, namespace := range slices.Clone(s.queue.namespaces) {
		if busy[namespace] {
			continue
		}
		for _, name := range slices.Sorted(maps.Keys(s.queue.pods[namespace])) {
			delete(s.queue.pods[namespace], name)
			if changes := s.startTrial(namespace, name, now); changes != nil {
				return changes // the namespace's turn lasts until the trial ends or yields
			}
		}
		s.queue.endTurn(namespace)
	}
	return nil
}

// startTrial returns the creation of a pod's replacement, or an Event if no other node fits. It returns nil if the
// pod does not qualify now.
func (s *state) startTrial(namespace, name string, now time.Time) []command.Change {
	pod := activePod(s.hub, namespace, name)
	if pod == nil {
		return nil
	}
	failure := s.history.failureOf(pod)
	if failure.count < trial.MaxFailures || failure.retrying || s.history.mayDoUsefulWork(pod, failure) {
		return nil
	}
	owner := ownerOf(s.hub, pod)
	if !s.allowsTrial(pod, owner, now) {
		return nil
	}
	maps.DeleteFunc(s.nextTrial, func(_ types.UID, at time.Time) bool { return !now.Before(at) })
	node := s.otherNode(pod)
	if node == "" {
		s.nextTrial[owner.workload()] = now.Add(placementRetry)
		return s.skippedEvent(pod, now)
	}
	m, create := s.newMove(rebalance.Move{Namespace: namespace, Pod: name, From: pod.Spec.NodeName, To: node}, now)
	if m == nil {
		return nil
	}
	m.trial = &trialState{workload: owner.workload(), record: trial.Record{
		Started: now.Truncate(time.Second), Outcome: trial.Running, Container: failure.container, Cause: failure.String(),
	}}
	create.Object.GetAnnotations()[trial.Annotation] = m.record().Encode()
	s.trials = append(s.trials, m)
	s.nextTrial[owner.workload()] = now.Add(trial.Interval)
	return []command.Change{create}
}

// skippedEvent returns the Event that says why no other node fits pod, or nil if there is no other node.
func (s *state) skippedEvent(pod *corev1.Pod, now time.Time) []command.Change {
	if s.obstacles == nil {
		return nil
	}
	obstacles := s.obstacles(pod)
	if obstacles == "" {
		return nil
	}
	message := "no other node fits a second copy of pod " + pod.Name + ": " + obstacles
	return []command.Change{command.Event(pod, reconcile.Lookup(s.hub), component, "", corev1.EventTypeNormal, "TrialSkipped", message, now)}
}

// allowsTrial reports whether a failing pod may get a second copy now. owner can be nil.
func (s *state) allowsTrial(pod *corev1.Pod, owner *owner, now time.Time) bool {
	if exclusionReason(pod, owner) != "" {
		return false
	}
	triedRecently := now.Before(s.nextTrial[owner.workload()])
	if triedRecently || s.isMoving(owner) || sleep.Frozen(owner) {
		return false
	}
	return s.rolloutAllowsTrial(owner, now)
}

// rolloutAllowsTrial is false during a rollout whose template has no working pod, because the template is then the
// likely cause.
func (s *state) rolloutAllowsTrial(owner *owner, now time.Time) bool {
	d := owner.deployment
	if d == nil || hasRolledOut(d) {
		return true
	}
	if owner.GetAnnotations()[revisionAnnotation] != d.Annotations[revisionAnnotation] {
		return false // the rollout replaces this pod anyway
	}
	return slices.ContainsFunc(reconcile.NonTerminalPods(s.hub.Snapshot(), api.OwnedBy(owner.GetUID())), func(pod *corev1.Pod) bool {
		return pod.Namespace == owner.GetNamespace() && trial.Works(pod, now)
	})
}

// hasRolledOut reports whether the latest rollout of d, which can be its first, has completed.
func hasRolledOut(d *appsv1.Deployment) bool {
	incomplete := slices.ContainsFunc(d.Status.Conditions, func(c appsv1.DeploymentCondition) bool {
		return c.Type == appsv1.DeploymentProgressing && c.Reason != rolledOutReason
	})
	return !incomplete && !isRollingOut(d)
}
