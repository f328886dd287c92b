package containerworker

import (
	"errors"
	"fmt"
	"testing"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// These tests cover how the container worker follows the runtime. "u1.c.0" is attempt 0 of container c, and fact
// returns the runtime's record of an attempt. In runningState (state_test.go), attempt 0 is running. The effect
// "inspect" reads a container from the runtime, and "clean" removes it. The timer "look" repeats a failed inspection,
// at first after 500 ms.

// The start result still says running, so the worker must remember the event and inspect the container.
func TestAnExitEventBeforeTheStartResult(t *testing.T) {
	s := idleState()
	s.run(pod.Run{Pod: podWithPolicy(""), Name: "c"}, noon)
	s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	s.enter(pod.Enter{Number: 1})
	expectEffects(t, "event", s.runtimeEvent(container.Event{Kind: container.ContainerExited, ContainerID: "u1.c.0"}), "")
	expectEffects(t, "the start result", s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon), "inspect u1.c.0")
}

func TestEventsOfOtherContainersAreIgnored(t *testing.T) {
	s := runningState(t, "")
	for _, e := range []container.Event{
		{Kind: container.ContainerExited, ContainerID: "u1.c.1"},
		{Kind: container.ContainerExited, ContainerID: "u1.b.0"},
		{Kind: container.Gap},
	} {
		expectEffects(t, fmt.Sprint(e), s.runtimeEvent(e), "")
	}
	expectEffects(t, "another attempt's result", s.inspected(inspected{id: "u1.c.9", observed: fact(9, container.Exited)}, noon), "")
	expectEffects(t, "a false alarm", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Running)}, noon), "")
	expectEffects(t, "the inspection fails", s.inspected(inspected{id: "u1.c.0", err: errors.New("busy")}, noon), "wait 500ms look")
	expectEffects(t, "a stale timer", s.inspectDue(s.watch.inspections-1), "")
	expectEffects(t, "the timer", s.inspectDue(s.watch.inspections), "inspect u1.c.0")
}

// resync takes a listing of the runtime. Unknown containers are removed, and a missed exit causes an inspection.
func TestResync(t *testing.T) {
	s := runningState(t, "")
	odd := fact(7, container.Running)
	odd.ID = "odd"
	expectEffects(t, "all is well", s.resync([]container.Container{fact(0, container.Running)}), "")
	expectEffects(t, "unknown containers", s.resync([]container.Container{fact(0, container.Running), fact(5, container.Exited), odd}), "clean u1.c.5, clean odd")
	expectEffects(t, "gone", s.resync(nil), "inspect u1.c.0")
	expectEffects(t, "exited", s.resync([]container.Container{fact(0, container.Exited)}), "inspect u1.c.0")
}
