// Package terminatedpods limits the number of Succeeded and Failed pods, as Kubernetes' pod garbage collector does.
// It deletes evicted pods first, and then the oldest. It is a Follower in the control loop of package reconcile.
package terminatedpods

import (
	"cmp"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Threshold is the default of Kubernetes' --terminated-pod-gc-threshold.
const Threshold = 12_500

const (
	// delay lets controllers see a pod's result, and lets one sort serve many deletions.
	delay = 20 * time.Second
	batch = 500 // changes in one commit
)

// New returns the Decider of an actor that keeps at most threshold terminated pods.
func New(hub *journal.Hub, threshold int) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{hub: hub, threshold: threshold} }
}

type state struct {
	hub        *journal.Hub // this node's replica of the cluster state
	threshold  int
	terminated map[api.Key]candidate // without the pods that are being deleted
	collectAt  time.Time             // zero while the threshold is not exceeded
}

type candidate struct {
	key     api.Key
	rank    int // 0 for an evicted pod, otherwise 1
	created int64
}

func deletionOrder(a, b candidate) int {
	return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.created, b.created),
		cmp.Compare(a.key.Name, b.key.Name), cmp.Compare(a.key.Namespace, b.key.Namespace))
}

// Reset implements [reconcile.Follower].
func (s *state) Reset() {
	s.terminated = map[api.Key]candidate{}
	for _, record := range s.hub.List("pods", "") {
		s.track(record)
	}
}

// Changed implements [reconcile.Follower].
func (s *state) Changed(changes []journal.Changed) {
	for _, c := range changes {
		if c.Old != nil {
			delete(s.terminated, c.Old.Key)
		}
		if c.New != nil {
			s.track(c.New)
		}
	}
}

func (s *state) track(record *journal.Record) {
	if !record.Mentions(string(corev1.PodSucceeded)) && !record.Mentions(string(corev1.PodFailed)) {
		return // without decoding the pod
	}
	pod := journal.MustDecode[*corev1.Pod](record)
	if !isCollectable(pod) {
		return
	}
	c := candidate{key: record.Key, rank: 1, created: pod.CreationTimestamp.Unix()}
	if pod.Status.Reason == "Evicted" {
		c.rank = 0
	}
	s.terminated[record.Key] = c
}

func isCollectable(pod *corev1.Pod) bool {
	return api.Ended(pod.Status.Phase) && pod.DeletionTimestamp == nil
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) (d reconcile.Decision) {
	excess := len(s.terminated) - s.threshold
	if excess <= 0 {
		s.collectAt = time.Time{}
		return d
	}
	if s.collectAt.IsZero() {
		s.collectAt = now.Add(delay)
	}
	if now.Before(s.collectAt) {
		return reconcile.Decision{Again: s.collectAt.Sub(now)}
	}
	for _, c := range slices.SortedFunc(maps.Values(s.terminated), deletionOrder)[:min(excess, batch)] {
		// The hub can be ahead of s.terminated, and have a new pod of the same name.
		if pod := journal.MustLookup[*corev1.Pod](s.hub, c.key); pod != nil && isCollectable(pod) {
			d.Changes = append(d.Changes, command.BeginDelete(pod, now))
		}
	}
	return d
}
