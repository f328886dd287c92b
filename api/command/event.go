package command

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/shorten"
)

// Event returns the change that records a Kubernetes Event about an object. A repetition within an hour increments
// the count of the existing Event: the name derives from the object, component, type, reason and message, and lookup
// returns the object stored under a key, or nil.
//
// component should be the name of the matching Kubernetes component, because tools filter by it. instance is the
// reportingInstance, where Kubernetes sets one.
//
// The name sorts before the names of a node's Events, whose suffix is a timestamp. Clients sort the Events of one
// second by name, and Scheduled must appear before Started. The hash is shifted so that it begins with 0.
func Event(about api.Object, lookup func(api.Key) api.Object, component, instance, eventType, reason, message string, now time.Time) Change {
	const longest = 1024 // of a message, as in Kubernetes
	message = shorten.Bytes(message, longest)
	namespace := cmp.Or(about.GetNamespace(), metav1.NamespaceDefault)
	sum := fnv.New64a()
	fmt.Fprintf(sum, "%s\x00%s\x00%s\x00%s\x00%s", about.GetUID(), component, eventType, reason, message)
	key := api.Key{Resource: "events", Namespace: namespace, Name: fmt.Sprintf("%s.%016x", about.GetName(), sum.Sum64()>>4)}
	stamp := metav1.NewTime(now.Truncate(time.Second))
	if existing, ok := lookup(key).(*corev1.Event); ok && existing != nil {
		updated := existing.DeepCopy()
		updated.Count++
		updated.LastTimestamp = stamp
		updated.ReportingInstance = instance
		return Change{Op: Update, Key: key, Object: updated}
	}
	k := api.KindOf(about)
	return Change{Op: Create, Key: key, Object: &corev1.Event{
		TypeMeta:       metav1.TypeMeta{APIVersion: "v1", Kind: "Event"},
		ObjectMeta:     metav1.ObjectMeta{Namespace: namespace, Name: key.Name},
		InvolvedObject: corev1.ObjectReference{APIVersion: k.GroupVersion().String(), Kind: k.Kind, Namespace: about.GetNamespace(), Name: about.GetName(), UID: about.GetUID(), ResourceVersion: about.GetResourceVersion()},
		Reason:         reason, Message: message, Type: eventType,
		Source: corev1.EventSource{Component: component}, ReportingController: component, ReportingInstance: instance,
		FirstTimestamp: stamp, LastTimestamp: stamp, Count: 1,
	}}
}

// Combined returns one [Event] for several with the same reason, as Kubernetes aggregates them: it counts all and
// has the last message.
func Combined(about api.Object, lookup func(api.Key) api.Object, component, eventType, reason, message string, times int32, now time.Time) Change {
	const combined = "(combined from similar events): "
	c := Event(about, lookup, component, "", eventType, reason, combined, now)
	e := c.Object.(*corev1.Event)
	e.Message = combined + message // set afterwards, so that the Event's name does not depend on message
	e.Count += times - 1           // Event has counted one
	return c
}
