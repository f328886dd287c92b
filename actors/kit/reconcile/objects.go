package reconcile

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Object decodes record, or returns nil if record is nil. It panics if a stored record cannot be decoded.
func Object(record *journal.Record) api.Object {
	if record == nil {
		return nil
	}
	object, err := record.Object()
	if err != nil {
		panic(fmt.Errorf("read %s: %w", record.Key, err))
	}
	return object
}

// Objects decodes records, which must all hold a T.
func Objects[T api.Object](records []*journal.Record) (all []T) {
	for _, record := range records {
		all = append(all, Object(record).(T))
	}
	return all
}

// Closing reports whether a namespace is terminating or missing, and so accepts no new objects.
func Closing(hub *journal.Hub, namespace string) bool {
	ns := Lookup(hub)(api.Key{Resource: "namespaces", Name: namespace})
	return ns == nil || ns.GetDeletionTimestamp() != nil
}

// Getter is a [journal.Hub] or one of its snapshots.
type Getter interface {
	Get(api.Key) (*journal.Record, bool)
}

// Lookup returns a function that gets an object from hub, or nil if it does not exist.
func Lookup(hub Getter) func(api.Key) api.Object {
	return func(key api.Key) api.Object {
		record, _ := hub.Get(key)
		return Object(record)
	}
}

// NonTerminalPods returns the pods that have neither succeeded nor failed. term is the value to look up in the
// hub's index, such as the result of [api.OwnedBy].
func NonTerminalPods(hub *journal.State, term string) (pods []*corev1.Pod) {
	for _, record := range hub.Index(term, "pods") {
		if pod := Object(record).(*corev1.Pod); !api.Ended(pod.Status.Phase) {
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
