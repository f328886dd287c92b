package pods

import (
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file relists the runtime, like kubelet's PLEG. A pod's worker gets its part of the result in pod.Keep,
// its initial message, and later in pod.Look. Resources without a Pod object are orphans.

// listing tracks the relists of the node's containers, sandboxes and pod directories.
type listing struct {
	done     bool // at least one has succeeded
	running  bool
	again    bool               // another must follow the running one
	failures int                // consecutive
	removing map[types.UID]bool // orphans whose resources are being removed
}

// relist starts a listing, or queues one if a listing is running.
func (s *state) relist() []effect {
	if s.listing.running {
		s.listing.again = true
		return nil
	}
	s.listing.running = true
	return []effect{listRuntime{}}
}

// relisted sends each worker its part of a listing, and cleans up orphans.
func (s *state) relisted(m listed) []effect {
	s.listing.running = false
	if m.err != nil {
		s.listing.failures++
		return []effect{wait{backoff.Delay(s.listing.failures, listRetryMin, listRetryMax), lookAgain{}}}
	}
	s.listing.done, s.listing.failures = true, 0
	found := map[types.UID]*pod.Found{}
	ensureFound := func(uid types.UID) *pod.Found {
		if found[uid] == nil {
			found[uid] = &pod.Found{}
		}
		return found[uid]
	}
	for _, c := range m.containers {
		f := ensureFound(types.UID(c.Pod.UID))
		f.Containers = append(f.Containers, c)
	}
	strays := map[types.UID][]string{} // sandboxes whose ID is not their pod's UID, so that no worker adopts them
	for _, sandbox := range m.sandboxes {
		uid := types.UID(sandbox.Pod.UID)
		if sandbox.ID == string(uid) {
			ensureFound(uid).Sandbox = &sandbox
		} else {
			ensureFound(uid) // an empty entry is enough for the cleanup below
			strays[uid] = append(strays[uid], sandbox.ID)
		}
	}
	for _, uid := range m.files {
		ensureFound(uid)
	}
	for uid := range found {
		if e := s.entries[uid]; e != nil {
			e.admissionDone = true // admitted before a restart
		}
	}
	todo := append(s.admit(), s.retryResizes()...)
	// Forget the orphans that have no resources left, or that have a Pod again.
	maps.DeleteFunc(s.orphans, func(uid types.UID, _ *orphan) bool { return found[uid] == nil || s.entries[uid] != nil })
	for _, uid := range slices.Sorted(maps.Keys(found)) {
		if s.entries[uid] == nil {
			todo = append(todo, s.cleanUpOrphan(uid, found[uid], strays[uid])...)
		} else if len(strays[uid]) > 0 {
			todo = append(todo, removeOrphan{sandboxes: strays[uid]})
		}
	}
	for _, uid := range slices.Sorted(maps.Keys(s.entries)) {
		e := s.entries[uid]
		f := pod.Found{}
		if found[uid] != nil {
			f = *found[uid]
		}
		switch {
		case !e.admissionDone: // waiting for admission
		case e.suspended: // its next instance would start from this list, which is outdated by then
		case e.phase == awaitingRelist:
			// The worker started during this listing, which may therefore miss what the worker's previous instance
			// created. It gets the next listing.
			e.phase = awaitingKeep
		case e.phase == awaitingKeep:
			todo = append(todo, s.sendKeep(e, f)...)
		case e.phase == initialized:
			todo = append(todo, send{uid, pod.Look{Found: f}})
		}
	}
	todo = append(todo, listVolumes{})
	if s.listing.again {
		s.listing.again = false
		todo = append(todo, s.relist()...)
	}
	return todo
}

// cleanUpOrphan stops an orphan's containers gracefully, and on a later call removes its resources.
func (s *state) cleanUpOrphan(uid types.UID, f *pod.Found, strays []string) []effect {
	if s.listing.removing[uid] {
		return nil
	}
	if todo, stopping := s.stopOrphan(uid, f); stopping {
		return todo
	}
	s.listing.removing[uid] = true
	c := removeOrphan{uid: uid, sandboxes: strays}
	for _, found := range f.Containers {
		c.containers = append(c.containers, found.ID)
	}
	if f.Sandbox != nil {
		c.sandboxes = append(c.sandboxes, f.Sandbox.ID)
	}
	return []effect{c}
}

// cleared unmounts an orphan's volumes once its other resources are removed.
func (s *state) cleared(m cleared) []effect {
	delete(s.listing.removing, m.uid)
	// The UID is empty if only the stray sandboxes of an existing pod were removed.
	if m.err != nil || m.uid == "" || s.entries[m.uid] != nil {
		return nil // the next relist finds any leftovers
	}
	delete(s.orphans, m.uid)
	// New pods may have been postponed because the orphan could hold their name, PVCs or host ports.
	return append(s.startPostponed(), unmount{m.uid})
}

// unmountOrphans unmounts the volumes of unknown pods.
func (s *state) unmountOrphans(m pod.VolumesOf) []effect {
	if !s.listing.done {
		return nil // a reply to a previous instance; the node's pods are not known yet
	}
	var todo []effect
	for _, uid := range m.UIDs {
		if s.entries[uid] == nil && s.orphans[uid] == nil && !s.listing.removing[uid] {
			todo = append(todo, unmount{uid})
		}
	}
	return todo
}
