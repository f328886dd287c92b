package pods

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	eventsMax   = 1024      // cached Events; the oldest is dropped first
	eventWindow = time.Hour // a repetition within this time increments the count
	component   = "kubelet" // the Event source that tools expect
)

// eventKey identifies repetitions of an Event.
type eventKey struct {
	uid                              types.UID
	container, kind, reason, message string
}

// event is a stored or pending Event.
type event struct {
	key         eventKey
	name        string            // of the Event object
	meta        metav1.ObjectMeta // the UID and creation time of the stored Event
	pod         corev1.ObjectReference
	count       int32
	first, last time.Time
	stored      bool // the Event object exists
	dirty       bool // it is queued for writing
}

// events aggregates the Events about pods.
type events struct {
	node  string
	byKey map[eventKey]*event
	order []eventKey // oldest first
	dirty []*event
}

// add records one occurrence of an Event. suffix makes a new Event's name unique. As in Kubernetes, names sort by time, because
// clients list Events by name and their timestamps have only seconds.
func (e *events) add(n pod.Note, suffix string) {
	key := eventKey{n.Pod.UID, n.Container, n.Type, n.Reason, n.Message}
	ev := e.byKey[key]
	if ev == nil || n.At.Sub(ev.last) > eventWindow {
		if ev == nil {
			e.order = append(e.order, key)
		}
		ev = &event{
			key: key, name: fmt.Sprintf("%s.%016x.%s", n.Pod.Name, n.At.UnixNano(), suffix), first: n.At,
			pod: corev1.ObjectReference{
				Kind: "Pod", APIVersion: "v1", Namespace: n.Pod.Namespace, Name: n.Pod.Name,
				UID: n.Pod.UID, ResourceVersion: n.Pod.ResourceVersion,
			},
		}
		if n.Container != "" {
			ev.pod.FieldPath = "spec.containers{" + n.Container + "}"
			switch pod.PartOf(n.Pod, n.Container).Role {
			case pod.Init, pod.Sidecar:
				ev.pod.FieldPath = "spec.initContainers{" + n.Container + "}"
			case pod.Ephemeral:
				ev.pod.FieldPath = "spec.ephemeralContainers{" + n.Container + "}"
			}
		}
		e.byKey[key] = ev
	}
	ev.count++
	ev.last = n.At
	e.markDirty(ev)
	for len(e.order) > eventsMax {
		delete(e.byKey, e.order[0])
		e.order = e.order[1:]
	}
}

// markDirty queues v for writing. A full queue drops its oldest Event.
func (e *events) markDirty(v *event) {
	if v.dirty {
		return
	}
	v.dirty = true
	e.dirty = append(e.dirty, v)
	if len(e.dirty) > eventsMax {
		e.dirty[0].dirty = false
		e.dirty = e.dirty[1:]
	}
}

// take dequeues up to n Events.
func (e *events) take(n int) []*event {
	n = min(n, len(e.dirty))
	taken := e.dirty[:n:n] // capped, so that an append cannot overwrite the queue
	e.dirty = e.dirty[n:]
	for _, v := range taken {
		v.dirty = false
	}
	return taken
}

// change returns the write that creates or updates v.
func (e *events) change(v *event) command.Change {
	o := &corev1.Event{
		TypeMeta:            metav1.TypeMeta{APIVersion: "v1", Kind: "Event"},
		ObjectMeta:          v.meta,
		InvolvedObject:      v.pod,
		Reason:              v.key.reason,
		Message:             v.key.message,
		Type:                v.key.kind,
		Source:              corev1.EventSource{Component: component, Host: e.node},
		FirstTimestamp:      pod.Time(v.first),
		LastTimestamp:       pod.Time(v.last),
		Count:               v.count,
		ReportingController: component,
		ReportingInstance:   e.node,
	}
	o.Namespace, o.Name = v.pod.Namespace, v.name
	c := command.Change{Op: command.Create, Key: api.KeyOf(o), Object: o}
	if v.stored {
		c.Op = command.Update
	}
	return c
}
