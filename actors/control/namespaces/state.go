// Package namespaces is the namespace controller. It deletes the contents of a terminating
// namespace, pods first, and then finalizes the namespace
// (https://kubernetes.io/docs/concepts/overview/working-with-objects/namespaces/). Each
// namespace has one actor, in the control loop of package reconcile.
package namespaces

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const (
	batchObjects = 500
	pods         = "pods"
)

// New returns the Decider factory for the namespace with the given key.
func New(hub *journal.Hub, key api.Key) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{hub: hub, key: key} }
}

// Route maps a change to the terminating namespace that contains the object. It accepts any resource, because
// CRDs add new ones.
func Route(hub *journal.Hub) func(journal.Changed) []api.Key {
	return func(c journal.Changed) []api.Key {
		record := cmp.Or(c.New, c.Old)
		if record.Key.Namespace == "" {
			return nil
		}
		key := journal.Key[*corev1.Namespace]("", record.Key.Namespace)
		if ns := journal.MustLookup[*corev1.Namespace](hub, key); ns != nil && ns.DeletionTimestamp != nil {
			return []api.Key{key}
		}
		return nil
	}
}

// state empties one namespace. It lists the contents once, when it first sees the deletion, and then counts
// incrementally, so a reconcile costs time only for what changed.
type state struct {
	hub *journal.Hub // this node's replica of the cluster state
	key api.Key

	cursor        *journal.Cursor // over changes in all namespaces; nil while not counting
	podQueue      []api.Key       // queue of pods whose deletion may need to be started or completed
	otherQueue    []api.Key       // the same for all other resources
	remaining     map[string]int  // object counts by resource
	finalizers    map[string]int  // object counts by finalizer
	podFinalizers map[string]int  // pod counts by finalizer
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) reconcile.Decision {
	record, ok := s.hub.Get(s.key)
	if !ok {
		return s.reset()
	}
	ns := journal.MustDecode[*corev1.Namespace](record)
	if ns.DeletionTimestamp == nil {
		return s.reset()
	}
	s.updateCounts()
	if changes := s.deleteBatch(now); len(changes) > 0 {
		return reconcile.Decision{Changes: changes}
	}
	update := ns.DeepCopy()
	if len(s.remaining) == 0 {
		update.Spec.Finalizers = slices.DeleteFunc(update.Spec.Finalizers, func(f corev1.FinalizerName) bool { return f == corev1.FinalizerKubernetes })
		if len(update.Spec.Finalizers) == 0 && len(update.Finalizers) == 0 {
			return reconcile.Decision{Changes: []command.Change{{Op: command.Delete, Key: s.key, UID: ns.UID, Version: record.Seq}}}
		}
	}
	update.Status.Phase = corev1.NamespaceTerminating
	if n := s.remaining[pods]; n > 0 { // only pods are being deleted so far
		setConditions(update, now, map[string]int{pods: n}, s.podFinalizers)
	} else {
		setConditions(update, now, s.remaining, s.finalizers)
	}
	change := command.Change{Op: command.Update, Key: s.key, Object: update, UID: ns.UID, Version: record.Seq}
	return reconcile.Decision{Changes: []command.Change{change}}.Unless(ns, update) // no write if update equals ns
}

// Answered implements [reconcile.Reviewer]. It requeues the objects of rejected changes.
func (s *state) Answered(done []command.Change, results []command.Result, err error) {
	for i, c := range done {
		if c.Key != s.key && (err != nil || results[i].Err != nil) {
			s.enqueue(c.Key)
		}
	}
}

// reset closes the cursor and discards the counts. It returns an empty decision, for Decide to return.
func (s *state) reset() reconcile.Decision {
	if s.cursor != nil {
		s.cursor.Close()
	}
	*s = state{hub: s.hub, key: s.key}
	return reconcile.Decision{}
}

const maxChangesPerRead = 1000

// updateCounts applies new changes to the counts. Without a valid cursor, it lists the namespace.
func (s *state) updateCounts() {
	for s.cursor != nil {
		changes, _, err := s.cursor.Next(maxChangesPerRead)
		if errors.Is(err, journal.ErrGone) {
			s.reset()
			break
		}
		if err != nil {
			panic(fmt.Errorf("read changes: %w", err))
		}
		for _, c := range changes {
			s.count(c.Old, -1)
			s.count(c.New, +1)
		}
		if len(changes) < maxChangesPerRead {
			return
		}
	}
	s.remaining, s.finalizers, s.podFinalizers = map[string]int{}, map[string]int{}, map[string]int{}
	snapshot := s.hub.Snapshot()
	// The supervisor wakes this actor (see Route), so the callback is empty. If a restart leaves the cursor
	// behind, the hub releases it at the next change.
	s.cursor = s.hub.Subscribe(snapshot.Seq(), func() {}, journal.Everything)
	for _, k := range snapshot.Kinds() {
		if !k.Namespaced {
			continue
		}
		for _, record := range snapshot.List(k.GroupResource().String(), s.key.Name) {
			s.count(record, +1)
		}
	}
}

// count adds a record to the counts and queues it for deletion (delta = 1), or subtracts it (delta = -1).
func (s *state) count(record *journal.Record, delta int) {
	if record == nil || record.Key.Namespace != s.key.Name {
		return
	}
	addCount(s.remaining, record.Key.Resource, delta)
	for _, f := range reconcile.Object(record).GetFinalizers() {
		addCount(s.finalizers, f, delta)
		if record.Key.Resource == pods {
			addCount(s.podFinalizers, f, delta)
		}
	}
	if delta > 0 {
		s.enqueue(record.Key)
	}
}

// enqueue queues an object for deletion.
func (s *state) enqueue(key api.Key) {
	if key.Resource == pods {
		s.podQueue = append(s.podQueue, key)
	} else {
		s.otherQueue = append(s.otherQueue, key)
	}
}

func addCount(counts map[string]int, name string, delta int) {
	counts[name] += delta
	if counts[name] == 0 {
		delete(counts, name)
	}
}

// deleteBatch returns the next batch of deletions. Other objects are deleted only after all pods are gone,
// because terminating pods may need them (https://kep.k8s.io/5080).
func (s *state) deleteBatch(now time.Time) (changes []command.Change) {
	queue := &s.podQueue
	if s.remaining[pods] == 0 {
		queue = &s.otherQueue
	}
	taken := map[api.Key]struct{}{}
	for len(*queue) > 0 && len(changes) < batchObjects {
		key := (*queue)[0]
		*queue = (*queue)[1:]
		record, ok := s.hub.Get(key)
		if _, twice := taken[key]; twice || !ok {
			continue
		}
		taken[key] = struct{}{}
		object := reconcile.Object(record)
		change := command.Change{Op: command.Delete, Key: key, UID: object.GetUID(), Version: record.Seq}
		updated, deleteNow := api.BeginDelete(object, nil, now)
		switch {
		case deleteNow:
		case updated == object:
			continue // already terminating
		default:
			change.Op, change.Object = command.Update, updated
		}
		changes = append(changes, change)
	}
	return changes
}

// setConditions sets the namespace's deletion conditions, with the reasons and messages of Kubernetes'
// controller. byResource and byFinalizer count the remaining objects.
func setConditions(ns *corev1.Namespace, now time.Time, byResource, byFinalizer map[string]int) {
	var resources, finalizers []string
	for _, name := range slices.Sorted(maps.Keys(byResource)) {
		gr := schema.ParseGroupResource(name)
		resources = append(resources, fmt.Sprintf("%s.%s has %d resource instances", gr.Resource, gr.Group, byResource[name]))
	}
	for _, name := range slices.Sorted(maps.Keys(byFinalizer)) {
		finalizers = append(finalizers, fmt.Sprintf("%s in %d resource instances", name, byFinalizer[name]))
	}
	for _, c := range []struct {
		kind corev1.NamespaceConditionType

		// The condition is False if remaining is empty.
		falseReason, falseMessage string

		// Otherwise it is True, and its message is prefix + remaining.
		trueReason, remaining, prefix string
	}{
		{kind: corev1.NamespaceDeletionDiscoveryFailure, falseReason: "ResourcesDiscovered", falseMessage: "All resources successfully discovered"},
		{kind: corev1.NamespaceDeletionGVParsingFailure, falseReason: "ParsedGroupVersions", falseMessage: "All legacy kube types successfully parsed"},
		{kind: corev1.NamespaceDeletionContentFailure, falseReason: "ContentDeleted", falseMessage: "All content successfully deleted, may be waiting on finalization"},
		{corev1.NamespaceContentRemaining, "ContentRemoved", "All content successfully removed", "SomeResourcesRemain", strings.Join(resources, ", "), "Some resources are remaining: "},
		{corev1.NamespaceFinalizersRemaining, "ContentHasNoFinalizers", "All content-preserving finalizers finished", "SomeFinalizersRemain", strings.Join(finalizers, ", "), "Some content in the namespace has finalizers remaining: "},
	} {
		condition := corev1.NamespaceCondition{Type: c.kind, Status: corev1.ConditionFalse, Reason: c.falseReason, Message: c.falseMessage, LastTransitionTime: metav1.NewTime(now.Truncate(time.Second))}
		if c.remaining != "" {
			condition.Status = corev1.ConditionTrue
			condition.Reason = c.trueReason
			condition.Message = c.prefix + c.remaining
		}
		setCondition(ns, condition)
	}
}

// setCondition sets c, and keeps LastTransitionTime if the status is unchanged.
func setCondition(ns *corev1.Namespace, c corev1.NamespaceCondition) {
	for i, old := range ns.Status.Conditions {
		if old.Type == c.Type {
			if old.Status == c.Status {
				c.LastTransitionTime = old.LastTransitionTime
			}
			ns.Status.Conditions[i] = c
			return
		}
	}
	ns.Status.Conditions = append(ns.Status.Conditions, c)
}
