package containerworker

import (
	"errors"
	"fmt"
	"testing"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

func TestAnExitEventBeforeTheStartResult(t *testing.T) {
	s := fresh()
	s.run(pod.Run{Pod: object(""), Name: "c"}, noon)
	s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	s.enter(pod.Enter{Number: 1})
	expect(t, "event", s.runtimeEvent(container.Event{Kind: container.ContainerExited, ContainerID: "u1.c.0"}), "")
	expect(t, "answer", s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon), "inspect u1.c.0")
}

func TestEventsOfOtherContainersAreIgnored(t *testing.T) {
	s := started(t, "")
	for _, e := range []container.Event{
		{Kind: container.ContainerExited, ContainerID: "u1.c.1"},
		{Kind: container.ContainerExited, ContainerID: "u1.b.0"},
		{Kind: container.Gap},
	} {
		expect(t, fmt.Sprint(e), s.runtimeEvent(e), "")
	}
	expect(t, "an old answer", s.inspected(inspected{id: "u1.c.9", observed: fact(9, container.Exited)}, noon), "")
	expect(t, "a false alarm", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Running)}, noon), "")
	expect(t, "no answer", s.inspected(inspected{id: "u1.c.0", err: errors.New("busy")}, noon), "wait 500ms look")
	expect(t, "a timer of earlier", s.inspectDue(s.watch.inspections-1), "")
	expect(t, "the timer", s.inspectDue(s.watch.inspections), "inspect u1.c.0")
}

func TestResync(t *testing.T) {
	s := started(t, "")
	odd := fact(7, container.Running)
	odd.ID = "odd"
	expect(t, "all is well", s.resync([]container.Container{fact(0, container.Running)}), "")
	expect(t, "strangers", s.resync([]container.Container{fact(0, container.Running), fact(5, container.Exited), odd}), "clean u1.c.5, clean odd")
	expect(t, "gone", s.resync(nil), "inspect u1.c.0")
	expect(t, "ended", s.resync([]container.Container{fact(0, container.Exited)}), "inspect u1.c.0")
}
