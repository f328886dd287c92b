package reconcile

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Object is [journal.MustDecode] for a record of any kind.
func Object(record *journal.Record) api.Object {
	return journal.MustDecode[api.Object](record)
}

// Objects is [journal.MustDecodeAll].
func Objects[T api.Object](records []*journal.Record) []T {
	return journal.MustDecodeAll[T](records)
}

// Closing reports whether a namespace is terminating or missing, and so accepts no new objects.
func Closing(hub *journal.Hub, namespace string) bool {
	ns := journal.MustGet[*corev1.Namespace](hub, "", namespace)
	return ns == nil || ns.DeletionTimestamp != nil
}

// Getter is a [journal.Hub] or one of its snapshots.
type Getter interface {
	Get(api.Key) (*journal.Record, bool)
}

// Lookup returns a function that gets an object from hub, or nil if it does not exist. For a known kind,
// use [journal.MustGet].
func Lookup(hub Getter) func(api.Key) api.Object {
	return func(key api.Key) api.Object { return journal.MustLookup[api.Object](hub, key) }
}

// NonTerminalPods returns the pods that have neither succeeded nor failed. term is the value to look up in the
// hub's index, such as the result of [api.OwnedBy].
func NonTerminalPods(hub *journal.State, term string) (pods []*corev1.Pod) {
	for _, pod := range journal.MustIndex[*corev1.Pod](hub, term) {
		if !api.Ended(pod.Status.Phase) {
			pods = append(pods, pod)
		}
	}
	return pods
}

// ReadySince returns when pod's readiness last changed, and whether it is ready.
func ReadySince(pod *corev1.Pod) (time.Time, bool) {
	if c := readiness(pod); c != nil {
		return c.LastTransitionTime.Time, c.Status == corev1.ConditionTrue
	}
	return time.Time{}, false
}
