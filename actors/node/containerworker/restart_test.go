package containerworker

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/podrestart"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// The streak counts consecutive quick exits, and determines the back-off. A report's Over means that the container will
// not restart. As in kubelet, the first restart is immediate, and the back-off then doubles from 10 s to 5 minutes. In
// the helpers (state_test.go), "u1.c.N" and fact(N, ...) are attempt N of container c, which runs app:1 and exits with
// code 0 by default. The effect "report" sends its status, "#RESTARTS STATE after LAST-STATE", and "find" requests an
// image.

// A streak of 3 gives a back-off of 40 s. The new image makes that timer, which its epoch identifies, obsolete.
func TestANewImageResetsTheBackoff(t *testing.T) {
	s := runningState(t, "")
	s.restarts.streak = 3
	expectEffects(t, "exited", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), "report, wait 40s retry")
	epoch := s.epoch
	p := podWithPolicy("")
	p.Spec.Containers[0].Image = "app:2"
	expectEffects(t, "another image", s.revise(pod.Revise{Pod: p}, noon), "find app:2, wait 10s unanswered")
	expectEffects(t, "the timer", s.retry(epoch), "")
	expectEffects(t, "the image is present", s.imageFound(pod.ImageFound{Name: "app:2"}, noon), "launch u1.c.1")
	other := func(c *container.Container) { c.Hash = pod.Hash(&p.Spec.Containers[0]) }
	s.launched(launched{id: "u1.c.1", created: true, observed: fact(1, container.Running, other)}, noon)
	if got, want := statusLine(s), "#1 running after Completed"; got != want {
		t.Errorf("got the status %q, want %q", got, want)
	}
	expectEffects(t, "its first exit", s.inspected(inspected{id: "u1.c.1", observed: fact(1, container.Exited, other)}, noon), "report, launch u1.c.2")
}

func TestDelays(t *testing.T) {
	s := idleState()
	for n, want := range []time.Duration{0, 10 * time.Second, 20 * time.Second, 40 * time.Second, 80 * time.Second, 160 * time.Second, 5 * time.Minute, 5 * time.Minute} {
		if got := s.backoffDelay(n); got != want {
			t.Errorf("after %d: %s, want %s", n, got, want)
		}
	}
	if got := s.backoffDelay(1 << 30); got != 5*time.Minute {
		t.Errorf("after very many: %s", got)
	}
	s.backoff = 100 * time.Millisecond
	if got := s.backoffDelay(2); got != 200*time.Millisecond {
		t.Errorf("with another base: %s", got)
	}
}

// The container's restart rules take precedence over its restart policy, and that over the pod's.
func TestRestartRulesAndPolicies(t *testing.T) {
	const always, never, onFailure = corev1.RestartPolicyAlways, corev1.RestartPolicyNever, corev1.RestartPolicyOnFailure
	rule := func(op corev1.ContainerRestartRuleOnExitCodesOperator, codes ...int32) corev1.ContainerRestartRule {
		return corev1.ContainerRestartRule{
			Action:    corev1.ContainerRestartRuleActionRestart,
			ExitCodes: &corev1.ContainerRestartRuleOnExitCodes{Operator: op, Values: codes},
		}
	}
	const in, notIn = corev1.ContainerRestartRuleOnExitCodesOpIn, corev1.ContainerRestartRuleOnExitCodesOpNotIn
	for _, c := range []struct {
		name  string
		pod   corev1.RestartPolicy
		own   corev1.RestartPolicy // of the container; empty: none
		rules []corev1.ContainerRestartRule
		again map[uint32]bool // by exit code
	}{
		{"the pod's policy", onFailure, "", nil, map[uint32]bool{0: false, 1: true}},
		{"the container's goes before it", never, always, nil, map[uint32]bool{0: true, 1: true}},
		{"the container's Never overrides Always", always, never, nil, map[uint32]bool{0: false, 1: false}},
		{"on failure alone", never, onFailure, nil, map[uint32]bool{0: false, 137: true}},
		{"a rule goes before both", never, never, []corev1.ContainerRestartRule{rule(in, 42, 43)}, map[uint32]bool{0: false, 1: false, 42: true, 43: true}},
		{"a rule for all others", never, never, []corev1.ContainerRestartRule{rule(notIn, 1, 2)}, map[uint32]bool{0: true, 1: false, 2: false, 3: true}},
		{"rules together", never, never, []corev1.ContainerRestartRule{rule(in, 0), rule(in, 7)}, map[uint32]bool{0: true, 1: false, 7: true}},
		{"the policy where no rule is met", always, onFailure, []corev1.ContainerRestartRule{rule(in, 0)}, map[uint32]bool{0: true, 1: true}},
	} {
		p := podWithPolicy(c.pod)
		p.Spec.Containers[0].RestartPolicyRules = c.rules
		if c.own != "" {
			own := corev1.ContainerRestartPolicy(c.own)
			p.Spec.Containers[0].RestartPolicy = &own
		}
		for code, again := range c.again {
			s := idleState()
			s.run(pod.Run{Pod: p, Name: "c", Found: []container.Container{fact(0, container.Running)}}, noon)
			s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited, func(c *container.Container) { c.ExitCode = code })}, noon)
			if got := s.phase == waiting && s.attempt == 1; got != again {
				t.Errorf("%s: after exit code %d it runs again: %v, want %v", c.name, code, got, again)
			}
			if v := s.buildReport(); v.Over == again {
				t.Errorf("%s: after exit code %d it is over: %v", c.name, code, v.Over)
			}
		}
	}
}

// Neither the pod's restart policy nor the exit code matters. enter announces a ready sandbox, and leave its
// replacement. Their numbers only order these messages.
func TestAnEphemeralContainerRunsOnce(t *testing.T) {
	p := podWithPolicy(corev1.RestartPolicyAlways)
	p.Spec.EphemeralContainers = []corev1.EphemeralContainer{{EphemeralContainerCommon: corev1.EphemeralContainerCommon(p.Spec.Containers[0])}}
	p.Spec.Containers[0].Name = "main"
	begun := func() *state {
		s := idleState()
		expectEffects(t, "run", s.run(pod.Run{Pod: p, Name: "c"}, noon), "report, find app:1, wait 10s unanswered")
		s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
		expectEffects(t, "enter", s.enter(pod.Enter{Number: 1}), "launch u1.c.0")
		return s
	}
	s := begun()
	s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon)
	if v := s.buildReport().Status; v.Ready || v.Started != nil || v.State.Running == nil {
		t.Errorf("got %+v, want running, and neither ready nor started", v)
	}
	expectEffects(t, "its exit", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), "report")
	if !s.buildReport().Over || statusLine(s) != "#0 Completed" {
		t.Errorf("got the status %s", statusLine(s))
	}
	expectEffects(t, "another sandbox", s.enter(pod.Enter{Number: 3}), "")

	s = begun()
	expectEffects(t, "cannot be started", s.launched(launched{id: "u1.c.0", created: true, err: container.ErrInvalid}, noon), "report")
	if got, want := statusLine(s), "#0 StartError"; got != want {
		t.Errorf("got the status %q, want %q", got, want)
	}

	s = begun()
	s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon)
	s.leave(pod.Leave{Number: 2, Grace: time.Second}, noon)
	expectEffects(t, "left a sandbox", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), "report")
	expectEffects(t, "and does not run in the next", s.enter(pod.Enter{Number: 3}), "")

	s = begun()
	expectEffects(t, "has no target", s.launched(launched{id: "u1.c.0", err: container.ErrNoTarget}, noon), "report, wait 10s retry")
	expectEffects(t, "its turn to try again", s.retry(s.epoch), "launch u1.c.0")

	s = idleState()
	old := &corev1.ContainerStatus{Name: "c", ContainerID: "containerd://u1.c.0", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}
	expectEffects(t, "removed externally", s.run(pod.Run{Pod: p, Name: "c", Old: old}, noon), "report")
	s = idleState()
	expectEffects(t, "it was adopted", s.run(pod.Run{Pod: p, Name: "c", Old: old, Found: []container.Container{fact(0, container.Running)}}, noon), "report, inspect u1.c.0")
}

// The container has exited three times in a row, which normally gives a back-off of 40 s.
func TestBackOffDependsOnTheRunAndTheAnnotations(t *testing.T) {
	const immediately = "report, launch u1.c.1"
	asInDocker := annotated(dockercompat.RestartAnnotation, dockercompat.RestartOnFailure)
	for _, c := range []struct {
		name string
		pod  *corev1.Pod
		ran  time.Duration
		want string
	}{
		{"a short run", podWithPolicy(""), time.Minute, "report, wait 40s retry"},
		{"a long run", podWithPolicy(""), 10 * time.Minute, immediately},
		{"a lower maximum", annotated(podrestart.MaxBackoffAnnotation, "5s"), time.Minute, "report, wait 5s retry"},
		{"a short run as in Docker", asInDocker, time.Second, "report, wait 400ms retry"},
		{"a long run as in Docker", asInDocker, 10 * time.Second, immediately},
	} {
		s := runningState(t, "")
		s.restarts.streak = 3
		s.revise(pod.Revise{Pod: c.pod}, noon)
		expectEffects(t, c.name, exit(s, 1, noon.Add(c.ran)), c.want)
	}
}

func TestAnExternalRemovalCausesNoBackOffAfterASecond(t *testing.T) {
	for ran, want := range map[time.Duration]string{0: "report, wait 40s retry", time.Second: "report, launch u1.c.1"} {
		s := runningState(t, "")
		s.restarts.streak = 3
		expectEffects(t, "after "+ran.String(), s.inspected(inspected{id: "u1.c.0", err: container.ErrNotFound}, noon.Add(ran)), want)
	}
}

// A report's All requests the restart, and the pod worker's Leave with Again begins it.
func TestARestartRuleWaitsForTheRestartOfAllContainers(t *testing.T) {
	s := runningState(t, corev1.RestartPolicyNever)
	s.spec.RestartPolicy = new(corev1.ContainerRestartPolicyNever)
	s.spec.RestartPolicyRules = []corev1.ContainerRestartRule{{
		Action:    corev1.ContainerRestartRuleActionRestartAllContainers,
		ExitCodes: &corev1.ContainerRestartRuleOnExitCodes{Operator: corev1.ContainerRestartRuleOnExitCodesOpIn, Values: []int32{42}},
	}}
	expectEffects(t, "exited", exit(s, 42, noon), "report")
	if _, saved := s.checkpoint(); saved || !s.buildReport().All {
		t.Errorf("got %+v and a checkpoint: %t, want All and none", s.buildReport(), saved)
	}
	expectEffects(t, "a new sandbox repeats the request", s.enter(pod.Enter{Number: 2}), "report")
	s.leave(pod.Leave{Number: 3, Again: true}, noon)
	expectEffects(t, "the restart", s.enter(pod.Enter{Number: 4}), "launch u1.c.1")
}
