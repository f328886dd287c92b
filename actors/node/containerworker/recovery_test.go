package containerworker

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// A new container worker adopts what it finds. pod.Run gives it the runtime's containers (Found, built by fact from an
// attempt number and a state) and the last reported status (Old). In these helpers (state_test.go), attempt N has the
// ID "u1.c.N" and the image app:1. It started a minute before noon, and any exit was at noon with code 0. A status
// reads "#RESTARTS STATE after LAST-STATE".

// Among the effects, "report" sends the status, and "find" requests the image for a new start, with a timeout of 10 s.
// "clean" removes a container, because only one previous attempt is kept. Without a checkpoint, the attempt number
// determines the back-off: none for 0, and 20 s for 2. A reboot causes no back-off. killDue ends the default grace
// period of 30 s.
func TestInitialStateFromExistingContainers(t *testing.T) {
	ran := &corev1.ContainerStatus{
		Name: "c", RestartCount: 4, ContainerID: "containerd://u1.c.4",
		State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(noon)}},
	}
	completed := &corev1.ContainerStatus{
		Name: "c", RestartCount: 4, ContainerID: "containerd://u1.c.4",
		State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{Reason: "Completed"}},
	}
	rebooted := func(c *container.Container) { c.ExitKnown, c.FinishedAt = false, time.Time{} }
	const always, never = corev1.RestartPolicyAlways, corev1.RestartPolicyNever
	for _, c := range []struct {
		name    string
		policy  corev1.RestartPolicy
		found   []container.Container
		old     *corev1.ContainerStatus
		effects string
		after   string // the effects after the inspection
		status  string
	}{
		{"nothing", always, nil, nil, "report, find app:1, wait 10s unanswered", "", "#0 ContainerCreating"},
		{"one that runs", always, []container.Container{fact(0, container.Running)}, nil, "report, inspect u1.c.0", "", "#0 running"},
		{
			"one that runs, after another", always,
			[]container.Container{fact(0, container.Exited), fact(1, container.Running)},
			nil,
			"report, inspect u1.c.1", "", "#1 running after Completed",
		},
		{
			"one that runs, and more than one before", always,
			[]container.Container{fact(0, container.Exited), fact(1, container.Exited), fact(2, container.Running)},
			nil,
			"clean u1.c.0, report, inspect u1.c.2", "", "#2 running after Completed",
		},
		{"created but not started", always, []container.Container{fact(3, container.Created)}, nil, "report, find app:1, wait 10s unanswered", "", "#3 ContainerCreating"},
		{"exited while the worker was down", always, []container.Container{fact(0, container.Exited)}, nil, "inspect u1.c.0", "report, find app:1, wait 10s unanswered", "#0 Completed"},
		{"exited and in back-off", always, []container.Container{fact(2, container.Exited)}, nil, "inspect u1.c.2", "report, wait 20s retry", "#2 CrashLoopBackOff after Completed"},
		{"exited, with policy Never", never, []container.Container{fact(0, container.Exited)}, nil, "inspect u1.c.0", "report", "#0 Completed"},
		{"killed by a reboot", always, []container.Container{fact(5, container.Exited, rebooted)}, nil, "inspect u1.c.5", "report, find app:1, wait 10s unanswered", "#5 Unknown"},
		{"killed by a reboot, with policy Never", never, []container.Container{fact(0, container.Exited, rebooted)}, nil, "inspect u1.c.0", "report", "#0 Unknown"},
		{"removed externally", always, nil, ran, "report, find app:1, wait 10s unanswered", "", "#4 ContainerCreating after ContainerStatusUnknown"},
		{"removed externally, with policy Never", never, nil, ran, "report", "", "#4 ContainerStatusUnknown"},
		{"one that had completed and was removed", never, nil, completed, "report", "", "#4 Completed"},
		{
			"running with an outdated spec", always,
			[]container.Container{fact(0, container.Running, func(c *container.Container) { c.Hash = "other" })},
			nil,
			"report, inspect u1.c.0, wait 30s killDue, signal terminated", "", "#0 running",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := idleState()
			expectEffects(t, "run", s.run(pod.Run{Pod: podWithPolicy(c.policy), Name: "c", Found: c.found, Old: c.old}, noon), c.effects)
			if c.after != "" {
				newest := c.found[len(c.found)-1]
				expectEffects(t, "inspected", s.inspected(inspected{id: newest.ID, observed: newest}, noon), c.after)
			}
			if got := statusLine(s); got != c.status {
				t.Errorf("got the status %s, want %s", got, c.status)
			}
			if ended := s.status.State.Terminated; c.after != "" && ended != nil && !ended.FinishedAt.Time.Equal(noon) {
				t.Errorf("finished at %s", ended.FinishedAt)
			}
			if effects := s.run(pod.Run{Pod: podWithPolicy(c.policy), Name: "c"}, noon); strings.TrimPrefix(formatEffects(effects), "inspect "+s.id()+", ") != "report" {
				t.Errorf("a second pod.Run must only refresh the status, got %s", formatEffects(effects))
			}
		})
	}
}

// withProbes returns a pod with all three probes and the default restart policy. want has the started and ready flags.
func TestAnAdoptedContainerKeepsItsReadiness(t *testing.T) {
	yes, no := true, false
	status := func(id string, started *bool, ready bool) *corev1.ContainerStatus {
		return &corev1.ContainerStatus{
			Name: "c", ContainerID: "containerd://" + id, Started: started, Ready: ready,
			State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}},
		}
	}
	for _, c := range []struct {
		name string
		pod  *corev1.Pod
		old  *corev1.ContainerStatus
		want string
	}{
		{"nothing", withProbes(""), nil, "false false"},
		{"that it was ready", withProbes(""), status("u1.c.0", &yes, true), "true true"},
		{"that it was not ready", withProbes(""), status("u1.c.0", &yes, false), "true false"},
		{"that it had not started", withProbes(""), status("u1.c.0", &no, false), "false false"},
		{"started is unset", withProbes(""), status("u1.c.0", nil, true), "false false"},
		{"another container's status", withProbes(""), status("u0.c.0", &yes, true), "false false"},
		{"what it was, without probes", podWithPolicy(""), status("u1.c.0", &no, false), "true true"},
	} {
		s := idleState()
		s.run(pod.Run{Pod: c.pod, Name: "c", Found: []container.Container{fact(0, container.Running)}, Old: c.old}, noon)
		if got := readiness(s); got != c.want {
			t.Errorf("%s: started and ready %s, want %s", c.name, got, c.want)
		}
		if v := s.buildReport(); !v.Adopted || v.ID != "u1.c.0" || !v.Since.Equal(noon.Add(-time.Minute)) {
			t.Errorf("%s: got %+v, want u1.c.0 adopted with its start time", c.name, v)
		}
	}
}

// After a recovery on a new host, the status still counts the restarts of the pod's whole life.
func TestEarlierRestartsCauseNoBackOffOnANewHost(t *testing.T) {
	old := &corev1.ContainerStatus{
		Name: "c", RestartCount: 6, ContainerID: "containerd://u1.c.6",
		State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(noon)}},
	}
	s := idleState()
	s.run(pod.Run{Pod: podWithPolicy(corev1.RestartPolicyAlways), Name: "c", Old: old}, noon)
	if delay := s.backoffDelay(s.restarts.streak); delay != 0 {
		t.Errorf("the first exit would cause a back-off of %s, want none", delay)
	}
}

func TestAnUnreportedExitKeepsItsTerminationMessage(t *testing.T) {
	s, previous := idleState(), fact(0, container.Exited)
	effects := s.run(pod.Run{Pod: podWithPolicy(""), Name: "c", Found: []container.Container{previous, fact(1, container.Running)}}, noon)
	if read, ok := effects[0].(readLastMessage); !ok || read.previous.ID != previous.ID {
		t.Fatalf("the previous container's message is not read: %v", effects)
	}
	expectEffects(t, "its message", s.addLastMessage(lastMessageRead{previous.ID, "no database"}), "report")
	expectEffects(t, "another container's", s.addLastMessage(lastMessageRead{"other", "wrong"}), "")
	if got, want := s.status.LastTerminationState.Terminated.Message, "no database"; got != want {
		t.Errorf("lastState has the message %q, want %q", got, want)
	}
}
