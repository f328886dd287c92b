package pods

import (
	"fmt"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// The pods actor collects its workers' Events (pod.Note). batch returns the pending writes, and
// committed takes their results. add's second argument is the suffix of the Event's name.

var noon = time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)

func newNote(uid types.UID, reason string, at time.Time) pod.Note {
	return pod.Note{
		Type: "Normal", Reason: reason, Message: "m", Container: "c", At: at,
		Pod: &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: uid}},
	}
}

// eventName returns the name of an Event about "web", without its suffix.
func eventName(t time.Time) string { return fmt.Sprintf("web.%016x", t.UnixNano()) }

// Timestamps have only seconds, so the names must give the order. The descending suffixes must not affect it.
func TestEventsOfOneSecondAreListedInTheirOrder(t *testing.T) {
	s := newState("n1")
	scheduled := command.Event(newNote("u1", "", noon).Pod, func(api.Key) api.Object { return nil }, "default-scheduler", "default-scheduler-n2", "Normal", "Scheduled", "m", noon)
	names := []string{scheduled.Key.Name}
	for i, reason := range []string{"Pulled", "Created", "Started"} {
		s.events.add(newNote("u1", reason, noon.Add(time.Duration(i)*time.Millisecond)), fmt.Sprint(9-i))
	}
	for _, c := range s.batch() {
		names = append(names, c.Key.Name)
	}
	if len(names) != 4 || !slices.IsSorted(names) {
		t.Errorf("got %q, want four sorted names", names)
	}
}

func TestEventsCountUp(t *testing.T) {
	s := newState("n1")
	add := s.events.add
	write := func() []command.Change {
		changes := s.batch()
		results := make([]command.Result, len(changes))
		for i, c := range changes {
			stored := c.Object.DeepCopyObject().(*corev1.Event)
			stored.UID = "e1"
			results[i] = command.Result{Object: stored}
		}
		s.committed(changes, results, nil)
		return changes
	}
	add(newNote("u1", "Created", noon), "1")
	add(newNote("u1", "Created", noon.Add(time.Second)), "2")
	add(newNote("u1", "Started", noon.Add(time.Second)), "3")
	add(newNote("u2", "Created", noon.Add(time.Second)), "4")
	got := write()
	if len(got) != 3 || got[0].Op != command.Create {
		t.Fatalf("got %+v, want three changes, beginning with a Create", got)
	}
	e := got[0].Object.(*corev1.Event)
	if e.Count != 2 || e.Name != eventName(noon)+".1" || e.InvolvedObject.FieldPath != "spec.containers{c}" || e.InvolvedObject.UID != "u1" ||
		!e.FirstTimestamp.Time.Equal(noon) || !e.LastTimestamp.Time.Equal(noon.Add(time.Second)) || e.Source != (corev1.EventSource{Component: "kubelet", Host: "n1"}) || e.ReportingController != "kubelet" || e.ReportingInstance != "n1" {
		t.Errorf("got %+v, want an aggregated Event from kubelet on n1", e)
	}
	if got := s.batch(); len(got) > 0 {
		t.Errorf("written twice: %+v, want none", got)
	}
	add(newNote("u1", "Created", noon.Add(30*time.Minute)), "5")
	if got = write(); len(got) != 1 || got[0].Op != command.Update || got[0].Object.(*corev1.Event).Count != 3 || got[0].Object.GetUID() != "e1" || got[0].Key.Name != eventName(noon)+".1" {
		t.Errorf("got %+v, want one Update to count 3", got)
	}
	add(newNote("u1", "Created", noon.Add(100*time.Minute)), "6") // more than an hour later
	if got = write(); len(got) != 1 || got[0].Op != command.Create || got[0].Object.(*corev1.Event).Count != 1 || got[0].Key.Name != eventName(noon.Add(100*time.Minute))+".6" {
		t.Errorf("got %+v, want one Create with count 1", got)
	}

	// An Event that has expired in the registry is re-created.
	add(newNote("u1", "Created", noon.Add(101*time.Minute)), "7")
	changes := s.batch()
	s.committed(changes, []command.Result{{Err: apierrors.NewNotFound(schema.GroupResource{Resource: "events"}, "web.6")}}, nil)
	if got = write(); len(got) != 1 || got[0].Op != command.Create || got[0].Object.(*corev1.Event).Count != 1 {
		t.Errorf("got %+v, want one Create with count 1", got)
	}

	// A rejected Event is dropped, and a failed commit is retried.
	add(newNote("u1", "Killing", noon.Add(102*time.Minute)), "8")
	changes = s.batch()
	s.committed(changes, nil, apierrors.NewInternalError(fmt.Errorf("no room")))
	if changes = s.batch(); len(changes) != 1 {
		t.Fatalf("got %+v, want one change", changes)
	}
	s.committed(changes, []command.Result{{Err: apierrors.NewForbidden(schema.GroupResource{Resource: "events"}, "x", nil)}}, nil)
	if got = s.batch(); len(got) > 0 {
		t.Errorf("got %+v, want no changes", got)
	}
}

func TestEventsAreBounded(t *testing.T) {
	s := newState("n1")
	for i := range 3 * eventsMax {
		s.events.add(newNote(types.UID(fmt.Sprint(i)), "Created", noon), fmt.Sprint(i))
	}
	if len(s.events.byKey) > eventsMax || len(s.events.dirty) > eventsMax {
		t.Errorf("%d known, %d to write", len(s.events.byKey), len(s.events.dirty))
	}
}
