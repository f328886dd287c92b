// Package namespaces is the namespace controller. It deletes the contents of a terminating
// namespace, pods first, and then finalizes the namespace
// (https://kubernetes.io/docs/concepts/overview/working-with-objects/namespaces/). Each
// namespace has one actor, in the shell of package reconcile.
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

// New returns what decides for the namespace named key.
func New(hub *journal.Hub, key api.Key) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{hub: hub, key: key} }
}

// Route tells which namespace a change of its content concerns: of whatever kind, for
// new ones may be defined.
func Route(hub *journal.Hub) func(journal.Changed) []api.Key {
	return func(c journal.Changed) []api.Key {
		record := cmp.Or(c.New, c.Old)
		if record.Key.Namespace == "" {
			return nil
		}
		key := api.Key{Resource: "namespaces", Name: record.Key.Namespace}
		if ns, ok := hub.Get(key); ok && reconcile.Object(ns).GetDeletionTimestamp() != nil {
			return []api.Key{key}
		}
		return nil
	}
}

// state empties one namespace. What is in it is listed once, when its deletion
// is first seen, and counted on from the changes that follow: a look costs what
// changed, however much is there.
type state struct {
	hub *journal.Hub
	key api.Key

	cursor *journal.Cursor // over what changes in all namespaces; nil: nothing is counted
	pods   []api.Key       // whose deletion may have to be begun or finished
	others []api.Key       // the same of all else
	left   map[string]int  // what has not gone yet, by resource
	waits  map[string]int  // and by the finalizer that it waits for
	held   map[string]int  // the same of pods alone
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) reconcile.Decision {
	record, ok := s.hub.Get(s.key)
	if !ok {
		return s.forget()
	}
	ns := reconcile.Object(record).(*corev1.Namespace)
	if ns.DeletionTimestamp == nil {
		return s.forget()
	}
	s.follow()
	if changes := s.empty(now); len(changes) > 0 {
		return reconcile.Decision{Changes: changes}
	}
	update := ns.DeepCopy()
	if len(s.left) == 0 {
		update.Spec.Finalizers = slices.DeleteFunc(update.Spec.Finalizers, func(f corev1.FinalizerName) bool { return f == corev1.FinalizerKubernetes })
		if len(update.Spec.Finalizers) == 0 && len(update.Finalizers) == 0 {
			return reconcile.Decision{Changes: []command.Change{{Op: command.Delete, Key: s.key, UID: ns.UID, Version: record.Seq}}}
		}
	}
	update.Status.Phase = corev1.NamespaceTerminating
	if n := s.left[pods]; n > 0 { // nothing else has been asked to go
		say(update, now, map[string]int{pods: n}, s.held)
	} else {
		say(update, now, s.left, s.waits)
	}
	change := command.Change{Op: command.Update, Key: s.key, Object: update, UID: ns.UID, Version: record.Seq}
	return reconcile.Decision{Changes: []command.Change{change}}.Unless(ns, update)
}

// Answered implements [reconcile.Reviewer]; what was refused is decided anew.
func (s *state) Answered(done []command.Change, results []command.Result, err error) {
	for i, c := range done {
		if c.Key != s.key && (err != nil || results[i].Err != nil) {
			s.begin(c.Key)
		}
	}
}

// forget ends the counting: the namespace stays, or is gone.
func (s *state) forget() reconcile.Decision {
	if s.cursor != nil {
		s.cursor.Close()
	}
	*s = state{hub: s.hub, key: s.key}
	return reconcile.Decision{}
}

const pullMax = 1000

// follow counts on from what changed, or begins with all that there is.
func (s *state) follow() {
	for s.cursor != nil {
		changes, _, err := s.cursor.Next(pullMax)
		if errors.Is(err, journal.ErrGone) {
			s.forget()
			break
		}
		if err != nil {
			panic(fmt.Errorf("read changes: %w", err))
		}
		for _, c := range changes {
			s.count(c.Old, -1)
			s.count(c.New, +1)
		}
		if len(changes) < pullMax {
			return
		}
	}
	s.left, s.waits, s.held = map[string]int{}, map[string]int{}, map[string]int{}
	snapshot := s.hub.Snapshot()
	// The family wakes this actor. A cursor that is left behind by a restart is
	// let go by the hub at the next change.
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

// count adds what a record holds, or takes it away.
func (s *state) count(record *journal.Record, by int) {
	if record == nil || record.Key.Namespace != s.key.Name {
		return
	}
	add(s.left, record.Key.Resource, by)
	for _, f := range reconcile.Object(record).GetFinalizers() {
		add(s.waits, f, by)
		if record.Key.Resource == pods {
			add(s.held, f, by)
		}
	}
	if by > 0 {
		s.begin(record.Key)
	}
}

// begin has an object looked at in its turn.
func (s *state) begin(key api.Key) {
	if key.Resource == pods {
		s.pods = append(s.pods, key)
	} else {
		s.others = append(s.others, key)
	}
}

func add(to map[string]int, what string, by int) {
	if to[what] += by; to[what] == 0 {
		delete(to, what)
	}
}

// empty deletes what is in the namespace, as much as fits into one batch: its
// pods, and once none is left all else, which they may need until their end
// (https://kep.k8s.io/5080).
func (s *state) empty(now time.Time) (changes []command.Change) {
	turn := &s.pods
	if s.left[pods] == 0 {
		turn = &s.others
	}
	taken := map[api.Key]struct{}{}
	for len(*turn) > 0 && len(changes) < batchObjects {
		key := (*turn)[0]
		*turn = (*turn)[1:]
		record, ok := s.hub.Get(key)
		if _, twice := taken[key]; twice || !ok {
			continue
		}
		taken[key] = struct{}{}
		object := reconcile.Object(record)
		change := command.Change{Op: command.Delete, Key: key, UID: object.GetUID(), Version: record.Seq}
		updated, gone := api.BeginDelete(object, nil, now)
		switch {
		case gone:
		case updated == object:
			continue // under way
		default:
			change.Op, change.Object = command.Update, updated
		}
		changes = append(changes, change)
	}
	return changes
}

// say sets the conditions that tell what a namespace waits for, in the words
// of Kubernetes' own controller.
func say(ns *corev1.Namespace, now time.Time, left, waits map[string]int) {
	var resources, finalizers []string
	for _, name := range slices.Sorted(maps.Keys(left)) {
		gr := schema.ParseGroupResource(name)
		resources = append(resources, fmt.Sprintf("%s.%s has %d resource instances", gr.Resource, gr.Group, left[name]))
	}
	for _, name := range slices.Sorted(maps.Keys(waits)) {
		finalizers = append(finalizers, fmt.Sprintf("%s in %d resource instances", name, waits[name]))
	}
	for _, c := range []struct {
		kind                  corev1.NamespaceConditionType
		fine, finally         string // reason and message when nothing remains
		remains, what, prefix string // when something does
	}{
		{kind: corev1.NamespaceDeletionDiscoveryFailure, fine: "ResourcesDiscovered", finally: "All resources successfully discovered"},
		{kind: corev1.NamespaceDeletionGVParsingFailure, fine: "ParsedGroupVersions", finally: "All legacy kube types successfully parsed"},
		{kind: corev1.NamespaceDeletionContentFailure, fine: "ContentDeleted", finally: "All content successfully deleted, may be waiting on finalization"},
		{corev1.NamespaceContentRemaining, "ContentRemoved", "All content successfully removed", "SomeResourcesRemain", strings.Join(resources, ", "), "Some resources are remaining: "},
		{corev1.NamespaceFinalizersRemaining, "ContentHasNoFinalizers", "All content-preserving finalizers finished", "SomeFinalizersRemain", strings.Join(finalizers, ", "), "Some content in the namespace has finalizers remaining: "},
	} {
		is := corev1.NamespaceCondition{Type: c.kind, Status: corev1.ConditionFalse, Reason: c.fine, Message: c.finally, LastTransitionTime: metav1.NewTime(now.Truncate(time.Second))}
		if c.what != "" {
			is.Status, is.Reason, is.Message = corev1.ConditionTrue, c.remains, c.prefix+c.what
		}
		set(ns, is)
	}
}

// set keeps the time of a condition whose status stays.
func set(ns *corev1.Namespace, c corev1.NamespaceCondition) {
	for i, was := range ns.Status.Conditions {
		if was.Type == c.Type {
			if was.Status == c.Status {
				c.LastTransitionTime = was.LastTransitionTime
			}
			ns.Status.Conditions[i] = c
			return
		}
	}
	ns.Status.Conditions = append(ns.Status.Conditions, c)
}
