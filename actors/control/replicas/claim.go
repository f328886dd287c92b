package replicas

import (
	"maps"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Claim returns the objects of resource that owner controls, and the changes that adopt or release objects
// according to selector. It takes a snapshot so that a concurrent change cannot make an object both owned and
// orphaned, or neither.
func Claim[T api.Object](hub *journal.State, owner api.Object, selector labels.Selector, resource string) (controlled []T, changes []command.Change) {
	records := slices.Concat(hub.Index(api.OwnedBy(owner.GetUID()), resource), orphans(hub, owner.GetNamespace(), selector, resource))
	slices.SortFunc(records, func(a, b *journal.Record) int { return a.Key.Compare(b.Key) })
	for _, record := range slices.Compact(records) { // an object can be in both lists
		object := journal.MustDecode[T](record)
		if object.GetNamespace() != owner.GetNamespace() {
			continue
		}
		selected := selector.Matches(labels.Set(object.GetLabels()))
		controller := metav1.GetControllerOfNoCopy(object)
		owned := controller != nil && controller.UID == owner.GetUID()
		terminating := object.GetDeletionTimestamp() != nil || owner.GetDeletionTimestamp() != nil
		switch {
		case owned && selected:
			controlled = append(controlled, object)
		case owned && !terminating: // a terminating owner keeps its dependents, so they are deleted with it
			freed := object.DeepCopyObject().(T)
			freed.SetOwnerReferences(slices.DeleteFunc(freed.GetOwnerReferences(), func(o metav1.OwnerReference) bool { return o.UID == owner.GetUID() }))
			changes = append(changes, command.Replace(object, freed))
		case controller == nil && selected && !terminating:
			adopted := object.DeepCopyObject().(T)
			adopted.SetOwnerReferences(append(adopted.GetOwnerReferences(), *controllerRef(owner)))
			changes = append(changes, command.Replace(object, adopted))
		}
	}
	return controlled, changes
}

// orphans returns objects without a controller. The result includes all that match selector, and possibly
// others.
func orphans(hub *journal.State, namespace string, selector labels.Selector, resource string) []*journal.Record {
	term := api.Orphans(namespace) // the index term of objects without a controller
	exact := api.Exact(selector)   // the labels that selector requires to have one specific value
	if resource != "pods" || len(exact) == 0 {
		return hub.Index(term, resource)
	}
	// Pods are also indexed by label, which narrows the search.
	return slices.DeleteFunc(hub.Labelled(namespace, exact), func(r *journal.Record) bool { return !slices.Contains(r.Index, term) })
}

func controllerRef(owner api.Object) *metav1.OwnerReference {
	return metav1.NewControllerRef(owner, api.KindOf(owner).GroupVersionKind)
}

// Concerned returns the owners of type resource that a dependent's change affects: its old and new controller
// and, for a new or relabeled orphan, every owner that selects it.
func Concerned(hub *journal.Hub, c journal.Changed, resource string, selector func(owner api.Object) *metav1.LabelSelector) (keys []api.Key) {
	old, updated := reconcile.Object(c.Old), reconcile.Object(c.New)
	for _, object := range []api.Object{old, updated} {
		if object == nil || orphaned(object) {
			continue
		}
		if key, ok := OwnerKey(resource, object.GetNamespace(), metav1.GetControllerOfNoCopy(object)); ok {
			keys = append(keys, key)
		}
	}
	if !orphaned(updated) || orphaned(old) && maps.Equal(old.GetLabels(), updated.GetLabels()) {
		return keys
	}
	for _, owner := range hub.List(resource, updated.GetNamespace()) {
		if matches(selector(reconcile.Object(owner)), updated.GetLabels()) {
			keys = append(keys, owner.Key)
		}
	}
	return keys
}

func orphaned(o api.Object) bool { return o != nil && metav1.GetControllerOfNoCopy(o) == nil }

func matches(s *metav1.LabelSelector, has labels.Set) bool {
	// The cheap matchLabels check rejects most objects; building the full selector takes microseconds.
	return s != nil && labels.ValidatedSetSelector(s.MatchLabels).Matches(has) && Selector(s).Matches(has)
}

// OwnerKey returns the key of owner in namespace. ok reports whether owner is of that resource.
func OwnerKey(resource, namespace string, owner *metav1.OwnerReference) (key api.Key, ok bool) {
	kind := api.KindFor(resource)
	return kind.Key(namespace, owner.Name), owner.Kind == kind.Kind && owner.APIVersion == kind.GroupVersion().String()
}

// Selector converts a validated label selector. An invalid one matches nothing.
func Selector(s *metav1.LabelSelector) labels.Selector {
	selector, err := metav1.LabelSelectorAsSelector(s)
	if err != nil {
		return labels.Nothing()
	}
	return selector
}
