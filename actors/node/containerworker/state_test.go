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

var noon = time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)

func object(policy corev1.RestartPolicy) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "u1"},
		Spec: corev1.PodSpec{
			RestartPolicy: policy,
			Containers:    []corev1.Container{{Name: "c", Image: "app:1", ImagePullPolicy: corev1.PullIfNotPresent}},
		},
	}
}

func fresh() *state { return &state{backoff: backoffBase} }

// fact returns the runtime's record of an attempt's container.
func fact(attempt uint32, st container.State, change ...func(*container.Container)) container.Container {
	p := object("")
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

// line formats effects for comparison, without Events.
func line(todo []effect) string {
	var parts []string
	for _, e := range todo {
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

func notes(todo []effect) string {
	var parts []string
	for _, e := range todo {
		switch n := e.(type) {
		case containerEvent:
			parts = append(parts, n.reason)
		case podEvent:
			parts = append(parts, n.reason)
		}
	}
	return strings.Join(parts, " ")
}

func expect(t *testing.T, what string, todo []effect, want string) {
	t.Helper()
	if got := line(todo); got != want {
		t.Errorf("%s:\n got  %s\n want %s", what, got, want)
	}
}

// statusLine formats the container's status.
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

// started is a state whose first container runs.
func started(t *testing.T, policy corev1.RestartPolicy) *state {
	t.Helper()
	s := fresh()
	s.run(pod.Run{Pod: object(policy), Name: "c"}, noon)
	expect(t, "its image first", s.imageFound(pod.ImageFound{Name: "app:1"}, noon), "")
	expect(t, "its sandbox second", s.enter(pod.Enter{Number: 1}), "launch u1.c.0")
	todo := s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon)
	expect(t, "started", todo, "report")
	if got := notes(todo); got != "Pulled Created Started" {
		t.Errorf("notes %s", got)
	}
	return s
}

// TestStages checks the debug log's stages over a container's whole lifecycle.
func TestStages(t *testing.T) {
	s := fresh()
	var got []string
	then := func([]effect) {
		if now := s.stage().String(); len(got) == 0 || now != got[len(got)-1] {
			got = append(got, now)
		}
	}
	then(nil)
	then(s.run(pod.Run{Pod: withHooks(), Name: "c"}, noon))
	then(s.imageFound(pod.ImageFound{Name: "app:1"}, noon))
	then(s.enter(pod.Enter{Number: 1}))
	then(s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon))
	then(s.hookFinished(hooked{epoch: 1}, noon))
	then(s.stop(pod.Stop{Grace: time.Minute}, noon))
	then(s.hookFinished(hooked{epoch: 2}, noon))
	then(s.signaled(signaled{id: "u1.c.0"}))
	then(s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon))
	want := []string{
		"idle", "waiting, images asked", "waiting, images present", "making", "starting", "running",
		"running, to stop, in its hook", "running, to stop, signaling", "running, to stop, notified", "ended, to stop",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}
