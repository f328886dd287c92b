package scheduler

import (
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// reservationTime is how long a [Forecast] counts a replacement that does not exist yet.
const reservationTime = 3 * time.Second

// Forecast predicts, with the scheduler's own filters, whether the replacement of a pod could be
// scheduled. It is safe for concurrent use. It builds a private copy of the scheduler's state on
// first use, and keeps the copy until [Forecast.Release].
type Forecast struct {
	hub *journal.Hub

	mu       sync.Mutex
	state    *state
	seq      uint64        // the last change that state includes
	reserved []reservation // oldest first
}

type reservation struct {
	key     api.Key
	expires time.Time
}

// NewForecast returns a Forecast for the cluster in hub.
func NewForecast(hub *journal.Hub) *Forecast { return &Forecast{hub: hub} }

// Reserve returns why no other node can run a replacement of pod. If one can, it returns "" and
// briefly reserves the capacity, so that the pods of a failed node do not all count on the same free capacity.
func (f *Forecast) Reserve(pod *corev1.Pod, now time.Time) (reason string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.catchUp()
	s := f.state
	key := api.KeyOf(pod)
	for len(f.reserved) > 0 && !now.Before(f.reserved[0].expires) {
		s.unassign(f.reserved[0].key)
		f.reserved = f.reserved[1:]
	}
	placeholder := api.Key{Resource: "replacements", Name: string(pod.UID)} // a made-up resource, so that no real pod has this key
	if _, ok := s.assigned[placeholder]; ok {
		return ""
	}
	// Leave the original out during the simulation, so that it does not conflict with its replacement.
	if node := s.unassign(key); node != "" {
		defer s.assign(key, pod, node)
	}
	replacement := replacementOf(pod)
	cycle := s.newCycleState(replacement)
	cycle.devices.assumeReleased(pod.Spec.NodeName)
	node, reason := s.findNode(cycle)
	if node == "" && s.mayPreempt(cycle) {
		if candidate := s.bestCandidate(cycle); candidate != nil {
			node = candidate.node
		}
	}
	if node == "" {
		return reason
	}
	s.assign(placeholder, replacement, node)
	f.reserved = append(f.reserved, reservation{placeholder, now.Add(reservationTime)})
	return ""
}

// Release frees the copy of the scheduler's state.
func (f *Forecast) Release() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state, f.reserved = nil, nil
}

// catchUp applies the hub's new changes, or rebuilds the state if they are no longer available.
func (f *Forecast) catchUp() {
	if f.state != nil {
		cursor := f.hub.Subscribe(f.seq, func() {}, Resources...)
		defer cursor.Close()
		for {
			changes, upTo, err := cursor.Next(batchPods)
			if err != nil {
				break
			}
			f.state.Changed(changes)
			f.seq = upTo
			if len(changes) < batchPods {
				return
			}
		}
	}
	f.state = &state{hub: f.hub}
	f.seq = f.hub.Seq()
	f.reserved = nil
	f.state.Reset()
}

// replacementOf returns pod without what ties only this instance to its node. A replacement gets
// new ephemeral volumes.
func replacementOf(pod *corev1.Pod) *corev1.Pod {
	next := new(*pod)
	next.Spec.NodeName = ""
	next.Status = corev1.PodStatus{QOSClass: pod.Status.QOSClass}
	next.Spec.Volumes = slices.DeleteFunc(slices.Clone(pod.Spec.Volumes), func(v corev1.Volume) bool { return v.Ephemeral != nil })
	return next
}
