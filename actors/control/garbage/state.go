// Package garbage is the garbage collector. It deletes objects whose owners no longer exist
// and Events older than an hour, and implements foreground and orphan deletion
// (https://kubernetes.io/docs/concepts/architecture/garbage-collection/). It is one actor, in
// the control loop of package reconcile.
package garbage

import (
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/wallclock"
)

const (
	component    = "garbage-collector-controller"
	eventTTL     = time.Hour
	batchObjects = 500
)

// New returns the garbage collector's Decider factory.
func New(hub *journal.Hub) func(mailbox.Work) reconcile.Decider {
	return func(work mailbox.Work) reconcile.Decider { return &state{hub: hub, now: work.Now} }
}

// state holds the garbage collector's work queues.
type state struct {
	hub             *journal.Hub // this node's replica of the cluster state
	now             func() time.Time
	dirty           map[api.Key]struct{} // objects that may have lost an owner or are waiting for their dependents
	queue           []api.Key            // dirty keys, sorted once for several batches
	ownerNamespaces map[reference]string // per-batch cache of the namespace that a missing owner is in; "" if none
	events          []event              // roughly oldest first
}

// event is an Event that has yet to expire.
type event struct {
	key   api.Key
	since time.Time // with a monotonic reading, so that a step of the clock does not change the age
}

// reference identifies the owner that an ownerReference names, in whichever namespace.
type reference struct {
	kind *api.Kind
	name string
	uid  types.UID
}

// Reset implements [reconcile.Follower].
func (s *state) Reset() {
	*s = state{hub: s.hub, now: s.now, dirty: map[api.Key]struct{}{}, ownerNamespaces: map[reference]string{}}
	snapshot := s.hub.Snapshot()
	for _, k := range snapshot.Kinds() {
		resource := k.GroupResource().String()
		for _, record := range snapshot.List(resource, "") {
			if resource == "events" {
				s.events = append(s.events, event{record.Key, retainedSince(peek(record).(*corev1.Event), s.now())})
			} else if mayNeedCollection(record) {
				s.observe(record.Key, peek(record))
			}
		}
	}
	slices.SortStableFunc(s.events, func(a, b event) int { return a.since.Compare(b.since) })
}

// Changed implements [reconcile.Follower].
func (s *state) Changed(changes []journal.Changed) {
	for _, c := range changes {
		switch {
		case c.New != nil && c.New.Key.Resource == "events":
			if c.Old == nil {
				s.events = append(s.events, event{c.New.Key, s.now()})
			}
		case c.New != nil:
			s.written(c)
		default: // the object was deleted
			previous := read(c.Old)
			delete(s.dirty, c.Old.Key)
			s.enqueueDependents(previous.GetUID())
			s.enqueueOwners(previous)
		}
	}
}

// written queues the objects that a creation or an update affects.
func (s *state) written(c journal.Changed) {
	hadOwners := c.Old != nil && hasOwners(c.Old)
	if !hadOwners && !mayNeedCollection(c.New) {
		return
	}
	current := read(c.New)
	s.observe(c.New.Key, current)
	if !hadOwners {
		return
	}
	if previous := read(c.Old); !equality.Semantic.DeepEqual(previous.GetOwnerReferences(), current.GetOwnerReferences()) {
		s.enqueueOwners(previous) // former owners may no longer be blocked
	}
}

// observe queues the objects that a new version of object affects.
func (s *state) observe(key api.Key, object api.Object) {
	if len(object.GetOwnerReferences()) > 0 || pendingFinalizer(object) != "" {
		s.dirty[key] = struct{}{}
	}
	if pendingFinalizer(object) != "" {
		s.enqueueDependents(object.GetUID())
	}
	if object.GetDeletionTimestamp() != nil {
		s.enqueueOwners(object)
	}
}

// pendingFinalizer returns the foreground or orphan finalizer of a terminating object, or "".
func pendingFinalizer(object api.Object) string {
	if object.GetDeletionTimestamp() == nil {
		return ""
	}
	for _, f := range object.GetFinalizers() {
		if f == metav1.FinalizerDeleteDependents || f == metav1.FinalizerOrphanDependents {
			return f
		}
	}
	return ""
}

func (s *state) dependentsOf(uid types.UID) (records []*journal.Record) {
	snapshot := s.hub.Snapshot()
	for _, k := range snapshot.Kinds() {
		records = append(records, snapshot.Index(api.OwnedBy(uid), k.GroupResource().String())...)
	}
	return records
}

// blocks reports whether object blocks the foreground deletion of owner.
func blocks(object api.Object, owner types.UID) bool {
	return slices.ContainsFunc(object.GetOwnerReferences(), func(r metav1.OwnerReference) bool {
		return r.UID == owner && ptr.Deref(r.BlockOwnerDeletion, false)
	})
}

func (s *state) enqueueDependents(uid types.UID) {
	for _, record := range s.dependentsOf(uid) {
		s.dirty[record.Key] = struct{}{}
	}
}

// enqueueOwners queues the owners of object that are waiting for their dependents.
func (s *state) enqueueOwners(object api.Object) {
	for _, ref := range object.GetOwnerReferences() {
		if owner, known := s.owner(object, ref); known && owner != nil && pendingFinalizer(owner) != "" {
			s.dirty[api.KeyOf(owner)] = struct{}{}
		}
	}
}

// owner resolves an ownerReference. It returns nil, true if the owner no longer exists. If known is false, as
// for an unknown kind, the owner must not be treated as deleted.
func (s *state) owner(object api.Object, ref metav1.OwnerReference) (owner api.Object, known bool) {
	gv, err := schema.ParseGroupVersion(ref.APIVersion)
	if err != nil {
		return nil, false
	}
	k := s.hub.Snapshot().KindNamed(gv.WithKind(ref.Kind).GroupKind())
	if k == nil {
		return nil, false
	}
	namespace := ""
	if k.Namespaced {
		if namespace = object.GetNamespace(); namespace == "" {
			return nil, false // invalid: a cluster-scoped object cannot have a namespaced owner
		}
	}
	owner = reconcile.Lookup(s.hub)(k.Key(namespace, ref.Name))
	if owner == nil || owner.GetUID() != ref.UID {
		return nil, true
	}
	return owner, true
}

// ownerInOtherNamespace reports whether ref names an object in another namespace, which Kubernetes does not
// allow.
func (s *state) ownerInOtherNamespace(object api.Object, ref metav1.OwnerReference) bool {
	gvk := schema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind)
	k := s.hub.Snapshot().KindNamed(gvk.GroupKind())
	if k == nil || !k.Namespaced || k.GroupVersionKind != gvk {
		return false
	}
	named := reference{k, ref.Name, ref.UID}
	ownerNamespace, known := s.ownerNamespaces[named]
	if !known {
		for _, ns := range s.hub.List("namespaces", "") {
			if owner := reconcile.Lookup(s.hub)(k.Key(ns.Key.Name, ref.Name)); owner != nil && owner.GetUID() == ref.UID {
				ownerNamespace = ns.Key.Name
			}
		}
		s.ownerNamespaces[named] = ownerNamespace
	}
	return ownerNamespace != "" && ownerNamespace != object.GetNamespace()
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) reconcile.Decision {
	var d reconcile.Decision
	d.Changes = s.nextBatch(now)
	if len(d.Changes) == 0 { // the queue is used up, so refill it
		s.queue = slices.SortedFunc(maps.Keys(s.dirty), api.Key.Compare)
		d.Changes = s.nextBatch(now)
	}
	s.expire(now, &d)
	return d
}

// nextBatch processes the queue until it is empty or a batch is full.
func (s *state) nextBatch(now time.Time) (changes []command.Change) {
	clear(s.ownerNamespaces)
	for len(s.queue) > 0 && len(changes) < batchObjects {
		key := s.queue[0]
		s.queue = s.queue[1:]
		delete(s.dirty, key)
		if record, ok := s.hub.Get(key); ok {
			changes = append(changes, s.collect(record, now)...)
		}
	}
	if len(s.queue) == 0 {
		s.queue = nil // frees the backing array
	}
	return changes
}

// expire deletes expired Events and sets d.Again to the next expiry.
func (s *state) expire(now time.Time, d *reconcile.Decision) {
	for len(s.events) > 0 && len(d.Changes) < batchObjects {
		first := s.events[0]
		if rest := eventTTL - now.Sub(first.since); rest > 0 {
			d.Again = rest
			return
		}
		s.events = s.events[1:]
		record, ok := s.hub.Get(first.key)
		if !ok {
			continue
		}
		e := journal.MustDecode[*corev1.Event](record)
		// A repeated Event is kept for eventTTL after its last occurrence. If the wall clock has jumped forward
		// meanwhile, that timestamp may predate the jump and is shifted by it.
		last := lastSeen(e).Round(0) // Round(0) strips any monotonic reading
		forwardJump := max(wallclock.Step(first.since, now), 0)
		if shifted := last.Add(forwardJump); !shifted.After(now) { // a shift must not lead into the future
			last = shifted
		}
		if now.Sub(last) < eventTTL && !wallclock.IsFuture(last, now) { // it was repeated
			s.events = append(s.events, event{first.key, wallclock.Anchor(last, now)})
			continue
		}
		d.Changes = append(d.Changes, command.Change{Op: command.Delete, Key: record.Key, UID: e.UID, Version: record.Seq})
	}
}

// retainedSince returns the start of the retention of an Event that the collector finds when it starts.
func retainedSince(e *corev1.Event, now time.Time) time.Time {
	stored := e.CreationTimestamp.Time
	if last := lastSeen(e); last.After(stored) {
		stored = last
	}
	var retention wallclock.Countdown
	retention.Observe(stored, now)
	return retention.Start(eventTTL)
}

func lastSeen(e *corev1.Event) time.Time {
	switch {
	case e.Series != nil:
		return e.Series.LastObservedTime.Time
	case !e.LastTimestamp.IsZero():
		return e.LastTimestamp.Time
	case !e.EventTime.IsZero():
		return e.EventTime.Time
	}
	return e.CreationTimestamp.Time
}

// collect returns the changes that garbage collection requires for one object.
func (s *state) collect(record *journal.Record, now time.Time) []command.Change {
	object := reconcile.Object(record)
	update := func(o api.Object) command.Change {
		return command.Change{Op: command.Update, Key: record.Key, Object: o, UID: object.GetUID(), Version: record.Seq}
	}
	if finalizer := pendingFinalizer(object); finalizer != "" {
		if changes := s.orphanDependents(object, finalizer); len(changes) > 0 {
			return changes
		}
		blocksObject := func(r *journal.Record) bool {
			return r.Key != record.Key && blocks(reconcile.Object(r), object.GetUID())
		}
		if finalizer == metav1.FinalizerDeleteDependents && slices.ContainsFunc(s.dependentsOf(object.GetUID()), blocksObject) {
			return nil // the dependents are queued, and deleting them queues this object again
		}
		freed := object.DeepCopyObject().(api.Object)
		freed.SetFinalizers(slices.DeleteFunc(freed.GetFinalizers(), func(x string) bool { return x == finalizer }))
		changes := []command.Change{update(freed)}
		if len(freed.GetFinalizers()) == 0 && !finishedElsewhere(object) {
			changes = append(changes, command.Change{Op: command.Delete, Key: record.Key, UID: object.GetUID()})
		}
		return changes
	}
	refs := object.GetOwnerReferences()
	if len(refs) == 0 {
		return nil
	}
	var deletedOwners, waitingOwners []types.UID
	var changes []command.Change
	for _, ref := range refs {
		owner, known := s.owner(object, ref)
		switch {
		case known && owner == nil:
			deletedOwners = append(deletedOwners, ref.UID)
		case owner != nil && pendingFinalizer(owner) == metav1.FinalizerDeleteDependents:
			waitingOwners = append(waitingOwners, ref.UID)
		}
		if owner == nil && s.ownerInOtherNamespace(object, ref) {
			warning := command.Event(object, reconcile.Lookup(s.hub), component, "", corev1.EventTypeWarning, "OwnerRefInvalidNamespace",
				fmt.Sprintf("ownerRef [%s/%s, namespace: %s, name: %s, uid: %s] does not exist in namespace %q",
					ref.APIVersion, ref.Kind, object.GetNamespace(), ref.Name, ref.UID, object.GetNamespace()), now)
			if warning.Op == command.Create { // report it only once
				changes = append(changes, warning)
			}
		}
	}
	switch {
	case len(deletedOwners)+len(waitingOwners) == len(refs): // no owner keeps the object alive
		if len(waitingOwners) > 0 {
			object = s.withForegroundDeletion(object)
		}
		updated, deleteNow := api.BeginDelete(object, nil, now)
		if deleteNow {
			return append(changes, command.Change{Op: command.Delete, Key: record.Key, UID: object.GetUID(), Version: record.Seq})
		}
		if updated != object {
			return append(changes, update(updated))
		}
	case len(deletedOwners)+len(waitingOwners) > 0: // it has other owners
		kept := object.DeepCopyObject().(api.Object)
		kept.SetOwnerReferences(slices.DeleteFunc(kept.GetOwnerReferences(), func(r metav1.OwnerReference) bool {
			return slices.Contains(deletedOwners, r.UID) || slices.Contains(waitingOwners, r.UID)
		}))
		return append(changes, update(kept))
	}
	return changes
}

// withForegroundDeletion prepares the deletion of an object whose owner is being deleted in the foreground. If
// the object has dependents, it gets the foreground finalizer too. If a dependent is already in foreground
// deletion, there may be a cycle, so the object stops blocking its owners.
func (s *state) withForegroundDeletion(object api.Object) api.Object {
	dependents := s.dependentsOf(object.GetUID())
	if len(dependents) == 0 || object.GetDeletionTimestamp() != nil {
		return object
	}
	updated := object.DeepCopyObject().(api.Object)
	others := slices.DeleteFunc(updated.GetFinalizers(), func(f string) bool {
		return f == metav1.FinalizerOrphanDependents || f == metav1.FinalizerDeleteDependents
	})
	updated.SetFinalizers(append(others, metav1.FinalizerDeleteDependents))
	mayBeCycle := slices.ContainsFunc(dependents, func(r *journal.Record) bool {
		return pendingFinalizer(reconcile.Object(r)) == metav1.FinalizerDeleteDependents
	})
	if mayBeCycle {
		refs := updated.GetOwnerReferences()
		for i := range refs {
			refs[i].BlockOwnerDeletion = ptr.To(false)
		}
		updated.SetOwnerReferences(refs)
	}
	return updated
}

// finishedElsewhere reports whether another actor completes the deletion: a pod must first be stopped by its
// node, and a namespace must be emptied.
func finishedElsewhere(object api.Object) bool {
	switch object.(type) {
	case *corev1.Pod, *corev1.Namespace:
		return true
	}
	return false
}

// orphanDependents removes the ownerReferences to object if finalizer is the orphan finalizer.
func (s *state) orphanDependents(object api.Object, finalizer string) (changes []command.Change) {
	if finalizer != metav1.FinalizerOrphanDependents {
		return nil
	}
	for _, record := range s.dependentsOf(object.GetUID()) {
		if len(changes) == batchObjects {
			break
		}
		dependent := reconcile.Object(record).DeepCopyObject().(api.Object)
		dependent.SetOwnerReferences(slices.DeleteFunc(dependent.GetOwnerReferences(), func(r metav1.OwnerReference) bool { return r.UID == object.GetUID() }))
		changes = append(changes, command.Change{Op: command.Update, Key: record.Key, Object: dependent, UID: dependent.GetUID(), Version: record.Seq})
	}
	s.dirty[api.KeyOf(object)] = struct{}{} // check again after the commit
	return changes
}

// Answered implements [reconcile.Reviewer]. It requeues the objects of rejected changes.
func (s *state) Answered(done []command.Change, results []command.Result, err error) {
	for i, c := range done {
		if err == nil && results[i].Err == nil {
			continue
		}
		if c.Key.Resource == "events" {
			// Backdated and put first, so that the next decision sees it as expired.
			s.events = slices.Insert(s.events, 0, event{c.Key, s.now().Add(-eventTTL)})
		} else {
			s.dirty[c.Key] = struct{}{}
		}
	}
}
