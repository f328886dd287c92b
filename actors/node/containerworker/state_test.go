package containerworker

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// A container worker runs one container of a pod. Its state machine does no I/O: each method handles one message and
// returns effects for the actor to carry out. A container starts after run (the spec), imageFound and enter (the
// sandbox is ready). launched and inspected deliver the runtime's results. An epoch numbers a timer or a hook, so
// that stale results are ignored.

var noon = time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)

func podWithPolicy(policy corev1.RestartPolicy) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "u1"},
		Spec: corev1.PodSpec{
			RestartPolicy: policy,
			Containers:    []corev1.Container{{Name: "c", Image: "app:1", ImagePullPolicy: corev1.PullIfNotPresent}},
		},
	}
}

func idleState() *state { return &state{backoff: backoffBase} }

// fact returns the runtime's record of an attempt's container.
// Its ID is "u1.c.ATTEMPT", from the pod's UID and the container's name.
func fact(attempt uint32, st container.State, change ...func(*container.Container)) container.Container {
	p := podWithPolicy("")
	c := container.Container{
		ID: pod.ContainerID("u1", "c", attempt), Name: "c", Attempt: attempt, State: st, Image: "app:1", ImageID: "sha256:1", ImageRef: "sha256:1",
		Hash: pod.Hash(&p.Spec.Containers[0]), StartedAt: noon.Add(-time.Minute),
	}
	if st == container.Exited {
		c.ExitKnown, c.FinishedAt = true, noon
	}
	for _, f := range change {
		f(&c)
	}
	return c
}

// formatEffects formats effects for comparison, without Events:
//
//	report          send the status to the pod worker
//	find IMAGE      request the image
//	launch ID       create and start a container
//	inspect ID      read its state from the runtime
//	clean ID        remove it
//	hook EPOCH      run a postStart or preStop hook
//	signal NAME     send SIGTERM ("terminated"), SIGKILL ("killed") or another signal
//	wait DELAY MSG  set a timer: to start again (retry), inspect (look), show the back-off (settled),
//	                repeat an image request (unanswered) or a signal (insist), or end the grace period (killDue)
func formatEffects(effects []effect) string {
	var parts []string
	for _, e := range effects {
		switch e := e.(type) {
		case reportStatus:
			parts = append(parts, "report")
		case hook:
			parts = append(parts, fmt.Sprintf("hook %d", e.epoch))
		case findImage:
			parts = append(parts, "find "+e.image)
		case launch:
			parts = append(parts, "launch "+e.spec.ID)
		case inspect:
			parts = append(parts, "inspect "+e.id)
		case signal:
			parts = append(parts, "signal "+e.sig.String())
		case removeContainer:
			parts = append(parts, "clean "+e.id)
		case startTimer:
			parts = append(parts, fmt.Sprintf("wait %s %s", e.delay, strings.TrimPrefix(fmt.Sprintf("%T", e.message), "containerworker.")))
		}
	}
	return strings.Join(parts, ", ")
}

func eventReasons(effects []effect) string {
	var parts []string
	for _, e := range effects {
		switch n := e.(type) {
		case containerEvent:
			parts = append(parts, n.reason)
		case podEvent:
			parts = append(parts, n.reason)
		}
	}
	return strings.Join(parts, " ")
}

func expectEffects(t *testing.T, what string, effects []effect, want string) {
	t.Helper()
	if got := formatEffects(effects); got != want {
		t.Errorf("%s:\n got  %s\n want %s", what, got, want)
	}
}

// statusLine formats the container's status as "#RESTARTS STATE after LAST-STATE".
func statusLine(s *state) string {
	c := s.buildReport().Status
	out := fmt.Sprintf("#%d", c.RestartCount)
	switch {
	case c.State.Running != nil:
		out += " running"
	case c.State.Terminated != nil:
		out += " " + c.State.Terminated.Reason
	case c.State.Waiting != nil:
		out += " " + c.State.Waiting.Reason
	}
	if t := c.LastTerminationState.Terminated; t != nil {
		out += " after " + t.Reason
	}
	return out
}

// runningState is a state whose first container runs.
func runningState(t *testing.T, policy corev1.RestartPolicy) *state {
	t.Helper()
	s := idleState()
	s.run(pod.Run{Pod: podWithPolicy(policy), Name: "c"}, noon)
	expectEffects(t, "its image first", s.imageFound(pod.ImageFound{Name: "app:1"}, noon), "")
	expectEffects(t, "its sandbox second", s.enter(pod.Enter{Number: 1}), "launch u1.c.0")
	effects := s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon)
	expectEffects(t, "started", effects, "report")
	if got, want := eventReasons(effects), "Pulled Created Started"; got != want {
		t.Errorf("got the Events %q, want %q", got, want)
	}
	return s
}

// annotated returns a pod with the default restart policy and one annotation.
func annotated(name, value string) *corev1.Pod {
	p := podWithPolicy("")
	p.Annotations = map[string]string{name: value}
	return p
}

// exit delivers the exit of the current attempt.
func exit(s *state, code uint32, now time.Time) []effect {
	observed := fact(s.attempt, container.Exited, func(c *container.Container) { c.ExitCode = code })
	return s.inspected(inspected{id: observed.ID, observed: observed}, now)
}

// TestStages checks the debug log's stages over a container's whole lifecycle.
func TestStages(t *testing.T) {
	s := idleState()
	var got []string
	recordStage := func([]effect) {
		if now := s.stage().String(); len(got) == 0 || now != got[len(got)-1] {
			got = append(got, now)
		}
	}
	recordStage(nil)
	recordStage(s.run(pod.Run{Pod: withHooks(), Name: "c"}, noon))
	recordStage(s.imageFound(pod.ImageFound{Name: "app:1"}, noon))
	recordStage(s.enter(pod.Enter{Number: 1}))
	recordStage(s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon))
	recordStage(s.hookFinished(hooked{epoch: 1}, noon))
	recordStage(s.stop(pod.Stop{Grace: time.Minute}, noon))
	recordStage(s.hookFinished(hooked{epoch: 2}, noon))
	recordStage(s.signaled(signaled{id: "u1.c.0"}))
	recordStage(s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon))
	want := []string{
		"idle", "waiting, images asked", "waiting, images present", "making", "starting", "running",
		"running, to stop, in its hook", "running, to stop, signaling", "running, to stop, notified", "ended, to stop",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}
