// Package pods handles the parts of the pod lifecycle that belong to neither the scheduler nor
// the node:
//
//   - It finishes the deletion of pods that were never scheduled.
//   - It [cleans up] pods whose node is deleted or unreachable.
//   - It [evicts] pods that do not tolerate a NoExecute taint. A pod on a failed node is evicted
//     only if a replacement can run elsewhere.
//
// Each pod has one actor, in the control loop of package reconcile. Above 2,000 pods, an actor is
// started only for a pod that needs work.
//
// [cleans up]: https://kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle/#pod-garbage-collection
// [evicts]: https://kubernetes.io/docs/concepts/scheduling-eviction/taint-and-toleration/#taint-based-evictions
package pods

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/family"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// quarantine is how long a Node may be missing before its pods are cleaned up, as in Kubernetes.
const quarantine = 40 * time.Second

// Forecast predicts whether a pod's replacement could be scheduled. Package scheduler implements it.
type Forecast interface {
	// Reserve returns why no other node can run a replacement of pod, or "".
	Reserve(pod *corev1.Pod, now time.Time) (obstacle string)
	// Release frees what the forecast keeps between calls.
	Release()
}

// New returns the decider for the pod named key.
func New(hub *journal.Hub, key api.Key, timeouts liveness.Patience, forecast Forecast) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return newState(hub, key, timeouts, forecast) }
}

func newState(hub *journal.Hub, key api.Key, timeouts liveness.Patience, forecast Forecast) *state {
	return &state{hub: hub, key: key, timeouts: timeouts.Filled(), forecast: forecast}
}

// maxIdleActors is the number of pods that have an actor even if it is idle.
const maxIdleActors = 2000

// Dormancy lets the supervisor run no actor for an idle pod once the cluster has more pods than the limit beyond,
// which defaults to maxIdleActors. A pod gets its actor when it needs work.
func Dormancy(hub *journal.Hub, timeouts liveness.Patience, forecast Forecast, beyond int) family.Dormancy {
	return family.Dormancy{Beyond: cmp.Or(beyond, maxIdleActors), Decider: func(key api.Key) family.Sleeper {
		return newState(hub, key, timeouts, forecast)
	}}
}

// Blank implements [family.Sleeper]. It reports whether the state can be discarded without losing a timer.
func (s *state) Blank() bool {
	return s.nodeMissingSince.IsZero() && len(s.taintFirstSeen) == 0 && s.outage.began.IsZero()
}

// Route returns a function that selects the pods whose actors a change of a Node must wake. The forecast is needed
// only for the pods of failed nodes, so the function releases it when a node is Ready again or deleted.
func Route(hub *journal.Hub, forecast Forecast) func(journal.Changed) []api.Key {
	return func(c journal.Changed) (keys []api.Key) {
		record := cmp.Or(c.New, c.Old)
		if record.Key.Resource != "nodes" {
			return nil
		}
		isUpdate := c.Old != nil && c.New != nil
		if isUpdate && evictionInputs(c.Old) == evictionInputs(c.New) {
			return nil
		}
		if c.New == nil || nodecondition.IsReady(journal.MustDecode[*corev1.Node](c.New)) {
			forecast.Release()
		}
		for _, pod := range hub.Index(api.OnNode(record.Key.Name), "pods") {
			keys = append(keys, pod.Key)
		}
		return keys
	}
}

// evictionInputs returns the fields of a Node that affect its pods, in a comparable form.
func evictionInputs(record *journal.Record) string {
	n := journal.MustDecode[*corev1.Node](record)
	var b strings.Builder
	for _, t := range n.Spec.Taints {
		if t.Effect == corev1.TaintEffectNoExecute {
			fmt.Fprintf(&b, "%s=%s,", t.Key, t.Value)
		}
	}
	// The leader sets LeaseEnded once the node's at-most-once pods have certainly been killed. Describe prints the
	// failure timeouts that the Node's annotations set. Only a change matters here, so the cluster's timeouts
	// (Patience) can be left empty.
	fmt.Fprint(&b, nodecondition.Ready(n).Status, isOutOfService(n), n.Annotations[liveness.LeaseEnded], liveness.Patience{}.Describe(n))
	return b.String()
}

// state is the memory of one pod's actor.
type state struct {
	hub      *journal.Hub // this node's replica of the cluster state
	key      api.Key
	timeouts liveness.Patience // the cluster's failure timeouts
	forecast Forecast

	nodeMissingSince time.Time            // when its Node was found missing
	taintFirstSeen   map[string]time.Time // when each NoExecute taint of its node was first seen
	outage           outage               // the latest period in which its node was unreachable
	evictAt          time.Time            // when its toleration expires; zero if no eviction is planned
	evictionBlocker  string               // why it stays although its toleration has expired
}

// Decide implements [reconcile.Decider]. It distinguishes a pod that is not scheduled, a pod whose Node exists,
// which decideOnNode may evict, and a pod whose Node was deleted. After orphanTimeout, abandon deletes the latter,
// or marks it Failed if it has no controller.
func (s *state) Decide(now time.Time) reconcile.Decision {
	record, ok := s.hub.Get(s.key)
	if !ok {
		return reconcile.Decision{}
	}
	pod := journal.MustDecode[*corev1.Pod](record)
	if pod.Spec.NodeName == "" {
		s.nodeMissingSince = time.Time{}
		return reconcile.Decision{Changes: s.finishUnscheduled(pod, record.Seq)}
	}
	if node := journal.MustGet[*corev1.Node](s.hub, "", pod.Spec.NodeName); node != nil {
		s.nodeMissingSince = time.Time{}
		return s.decideOnNode(pod, node, record.Seq, now)
	}
	if s.nodeMissingSince.IsZero() {
		s.nodeMissingSince = now
	}
	if rest := s.orphanTimeout(pod) - now.Sub(s.nodeMissingSince); rest > 0 {
		return reconcile.Decision{Again: rest}
	}
	return reconcile.Decision{Changes: s.abandon(pod, record.Seq, "Node "+pod.Spec.NodeName+" which was running pod "+pod.Name+" is gone", now)}
}

// finishUnscheduled completes the deletion of a pod that no node has to stop. If finalizers keep the pod, it becomes
// Failed: a Job can wait for that before it removes its finalizer.
func (s *state) finishUnscheduled(pod *corev1.Pod, version uint64) []command.Change {
	switch {
	case pod.DeletionTimestamp == nil:
		return nil
	case len(pod.Finalizers) == 0:
		return []command.Change{{Op: command.Delete, Key: s.key, UID: pod.UID, Version: version}}
	case api.Ended(pod.Status.Phase):
		return nil
	}
	failed := pod.DeepCopy()
	failed.Status.Phase = corev1.PodFailed
	failed.Status.ObservedGeneration = pod.Generation
	return []command.Change{{Op: command.Status, Key: s.key, Object: failed, UID: pod.UID, Version: version}}
}

// orphanTimeout returns how long a pod stays after its Node was deleted. An at-most-once pod must never run twice,
// and its host may keep running it until the host's lease from the leader expires. The length of that lease was
// deleted with the Node, so this assumes the longest that the cluster can grant.
func (s *state) orphanTimeout(pod *corev1.Pod) time.Duration {
	if !api.AtMostOnce(pod) {
		return quarantine
	}
	longestLease := max(s.timeouts.Lease, features.LongestLease(s.hub))
	return max(quarantine, longestLease+liveness.Margin)
}
