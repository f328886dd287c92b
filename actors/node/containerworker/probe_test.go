package containerworker

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// These tests pass probe verdicts to the container worker's state machine. In a report, Heals means that a failed probe
// forces a restart whatever the exit code. The helpers are in state_test.go. "u1.c.0" and fact(0, ...) are attempt 0 of
// container c, which exits with code 0 by default. The effect "report" sends its status, and "find" requests an image.
// The timer killDue ends the grace period: the liveness probe's own 5 s, or else the pod's default of 30 s.

// runningWithProbes returns a state whose first container is running and has all three probes.
func runningWithProbes(t *testing.T, policy corev1.RestartPolicy) *state {
	t.Helper()
	s := idleState()
	s.run(pod.Run{Pod: withProbes(policy), Name: "c"}, noon)
	s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	s.enter(pod.Enter{Number: 1})
	expectEffects(t, "started", s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon), "report")
	return s
}

func withProbes(policy corev1.RestartPolicy) *corev1.Pod {
	p := podWithPolicy(policy)
	c := &p.Spec.Containers[0]
	grace := int64(5)
	c.StartupProbe, c.ReadinessProbe = &corev1.Probe{}, &corev1.Probe{}
	c.LivenessProbe = &corev1.Probe{TerminationGracePeriodSeconds: &grace}
	return p
}

func health(kind pod.ProbeKind, healthy bool) pod.Health {
	return pod.Health{ID: "u1.c.0", Kind: kind, Healthy: healthy}
}

// readiness formats the container's started and ready flags.
func readiness(s *state) string {
	c := s.buildReport().Status
	return fmt.Sprintf("%t %t", *c.Started, c.Ready)
}

func TestHealth(t *testing.T) {
	s := runningWithProbes(t, "")
	for _, step := range []struct {
		name    string
		what    pod.Health
		effects string
		then    string // the started and ready flags afterwards
	}{
		{"ready, and has not started", health(pod.Readiness, true), "", "false false"},
		{"started", health(pod.Startup, true), "report", "true false"},
		{"started again", health(pod.Startup, true), "", "true false"},
		{"ready", health(pod.Readiness, true), "report", "true true"},
		{"ready again", health(pod.Readiness, true), "", "true true"},
		{"alive", health(pod.Liveness, true), "", "true true"},
		{"another one's", pod.Health{ID: "u1.c.1", Kind: pod.Readiness}, "", "true true"},
		{"not ready", health(pod.Readiness, false), "report", "true false"},
		{"dead", health(pod.Liveness, false), "report, wait 5s killDue, signal terminated", "true false"},
		{"dead again", health(pod.Liveness, false), "", "true false"},
	} {
		expectEffects(t, step.name, s.probeResult(step.what, noon), step.effects)
		if got := readiness(s); got != step.then {
			t.Errorf("%s: started and ready %s, want %s", step.name, got, step.then)
		}
	}
	expectEffects(t, "exited", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), "report, launch u1.c.1")
	if v := s.buildReport(); !v.Heals || v.Ending || readiness(s) != "false false" {
		t.Errorf("got %+v, want Heals, and neither Ending, started nor ready", v)
	}
	s.launched(launched{id: "u1.c.1", created: true, observed: fact(1, container.Running)}, noon)
	if v := s.buildReport(); v.Heals || readiness(s) != "false false" {
		t.Errorf("got %+v, want neither Heals, started nor ready", v)
	}
}

func TestRestartAfterAFailedProbe(t *testing.T) {
	for _, c := range []struct {
		policy  corev1.RestartPolicy
		effects string
		why     string
	}{
		{corev1.RestartPolicyAlways, "report, launch u1.c.1", "Container c failed startup probe, will be restarted"},
		{corev1.RestartPolicyOnFailure, "report, launch u1.c.1", "Container c failed startup probe, will be restarted"}, // though its exit code is 0
		{corev1.RestartPolicyNever, "report", "Container c failed startup probe"},
	} {
		s := runningWithProbes(t, c.policy)
		expectEffects(t, "failed", s.probeResult(health(pod.Startup, false), noon), "report, wait 30s killDue, signal terminated")
		if s.termination.message != c.why {
			t.Errorf("%s: got %s, want %q", c.policy, s.termination.message, c.why)
		}
		expectEffects(t, string(c.policy), s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), c.effects)
	}
	t.Run("by a policy of its own, with rules about exit codes", func(t *testing.T) {
		for _, c := range []struct {
			policy  corev1.ContainerRestartPolicy
			codes   []int32 // the exit codes that cause a restart
			effects string
			heals   bool
		}{
			{corev1.ContainerRestartPolicyNever, []int32{1}, "report", false}, // a probe's verdict is no exit code
			{corev1.ContainerRestartPolicyNever, []int32{137}, "report, launch u1.c.1", false},
			{corev1.ContainerRestartPolicyOnFailure, nil, "report, launch u1.c.1", true},
		} {
			s := idleState()
			p := withProbes(corev1.RestartPolicyNever)
			p.Spec.Containers[0].RestartPolicy = &c.policy
			p.Spec.Containers[0].RestartPolicyRules = []corev1.ContainerRestartRule{{
				Action:    corev1.ContainerRestartRuleActionRestart,
				ExitCodes: &corev1.ContainerRestartRuleOnExitCodes{Operator: corev1.ContainerRestartRuleOnExitCodesOpIn, Values: c.codes},
			}}
			s.run(pod.Run{Pod: p, Name: "c"}, noon)
			s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
			s.enter(pod.Enter{Number: 1})
			s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon)
			s.probeResult(health(pod.Startup, false), noon)
			killed := fact(0, container.Exited, func(c *container.Container) { c.ExitCode = 137 })
			expectEffects(t, fmt.Sprint(c.policy, c.codes), s.inspected(inspected{id: "u1.c.0", observed: killed}, noon), c.effects)
			if s.buildReport().Heals != c.heals {
				t.Errorf("%s %v: heals %t", c.policy, c.codes, s.buildReport().Heals)
			}
		}
	})
	t.Run("and is deleted meanwhile", func(t *testing.T) {
		s := runningWithProbes(t, "")
		s.probeResult(health(pod.Startup, false), noon)
		expectEffects(t, "stop", s.stop(pod.Stop{Grace: time.Minute}, noon), "")
		expectEffects(t, "exited", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), "report")
		if !s.buildReport().Stopped {
			t.Errorf("got %+v, want Stopped", s.buildReport())
		}
	})
	t.Run("while its image changes", func(t *testing.T) {
		s := runningWithProbes(t, "")
		s.probeResult(health(pod.Startup, false), noon)
		p := withProbes("")
		p.Spec.Containers[0].Image = "app:2"
		expectEffects(t, "revised", s.revise(pod.Revise{Pod: p}, noon), "")
		expectEffects(t, "exited", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), "report, find app:2, wait 10s unanswered")
	})
}
