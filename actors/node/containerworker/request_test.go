package containerworker

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/podrestart"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// The container exits with code 0 at noon. A request can arrive after that, but before the runtime's event.
func TestARequestDoesNotRerunAContainerThatHadFinished(t *testing.T) {
	record := podrestart.Record{UID: "u1", Containers: map[string]podrestart.Request{"c": {RestartCount: 1}}}
	for _, c := range []struct {
		policy    corev1.RestartPolicy
		afterExit time.Duration
		want      string
	}{
		{corev1.RestartPolicyNever, -time.Millisecond, "report, launch u1.c.1"},
		{corev1.RestartPolicyNever, time.Millisecond, "report"},
		{corev1.RestartPolicyOnFailure, time.Millisecond, "report"},
		{corev1.RestartPolicyAlways, time.Millisecond, "report, launch u1.c.1"},
	} {
		s := runningState(t, c.policy)
		p := podWithPolicy(c.policy)
		p.Annotations = map[string]string{podrestart.Annotation: record.Annotation()}
		s.revise(pod.Revise{Pod: p}, noon.Add(c.afterExit))
		saved, _ := s.checkpoint()
		name := string(c.policy) + " " + c.afterExit.String()
		exited := inspected{id: "u1.c.0", observed: fact(0, container.Exited)}
		later := noon.Add(time.Second)
		expectEffects(t, name, s.inspected(exited, later), c.want)

		restarted := idleState()
		restarted.run(pod.Run{Pod: p, Name: "c", Found: []container.Container{exited.observed}, Checkpoint: saved.ContainerCheckpoint}, later)
		restarted.inspected(exited, later)
		if restarted.attempt != s.attempt {
			t.Errorf("%s: a restarted worker is at attempt %d, want %d", name, restarted.attempt, s.attempt)
		}
	}
}

// requestingRestart returns a pod whose container is requested to start the given attempt.
func requestingRestart(attempt int32) *corev1.Pod {
	record := podrestart.Record{UID: "u1", Containers: map[string]podrestart.Request{"c": {RestartCount: attempt}}}
	return annotated(podrestart.Annotation, record.Annotation())
}

func TestARequestEndsTheBackOff(t *testing.T) {
	s := runningState(t, "")
	s.restarts.streak = 3
	expectEffects(t, "exited", exit(s, 1, noon), "report, wait 40s retry")
	expectEffects(t, "requested", s.revise(pod.Revise{Pod: requestingRestart(1)}, noon), "report, launch u1.c.1")
}
