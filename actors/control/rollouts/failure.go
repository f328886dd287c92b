package rollouts

import (
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/actors/control/internal/rolloutwait"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/rollouts"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/api/trial"
	"github.com/troupe-sh/troupe/internal/shorten"
)

const (
	// timedOutReason is the reason of a Deployment's Progressing condition after its deadline.
	timedOutReason = "ProgressDeadlineExceeded"
	// postStartErrorReason is the reason of a container's waiting state after its postStart hook has failed.
	postStartErrorReason = "PostStartHookError"
	// maxDetail limits a message of the scheduler or the container runtime within a cause.
	maxDetail = 200
)

// failure is why a rollout has failed, and where to find the output that explains it.
type failure struct {
	cause     string
	pod       api.Key
	container string // empty: no container has run
	previous  bool   // the output is that of the run before the current one
}

// progress tracks the rollout of a StatefulSet or DaemonSet. A new leader restarts the deadline.
type progress struct {
	ready int       // the most updated pods that were ready together
	since time.Time // when ready last grew
}

// detectFailure returns nil unless the current template's pods keep crashing or are overdue, and their
// node is not the cause.
func (s *state) detectFailure(pass *reconcilePass) *failure {
	s.blame.earlierExits = pass.countEarlierExits(s.blame.earlierExits)
	if pass.paused {
		return nil
	}
	if slices.ContainsFunc(pass.updatedPods, dockercompat.IsStopped) {
		s.progress = progress{}
		return nil
	}
	s.blame.updateFaultyNodes(pass)
	for _, pod := range pass.updatedPods {
		for _, c := range trial.Statuses(pod) {
			if f := detectCrashLoop(pod, c, s.blame.earlierExits); f != nil && !s.blame.excusesCrashLoop(pass, pod, c) {
				return f
			}
		}
	}
	deadline, overdue := s.overdue(pass)
	if !overdue || s.blame.excusesStall(pass, deadline) {
		return nil
	}
	f := &failure{cause: fmt.Sprintf("the rollout made no progress for %s", deadline)}
	for _, pod := range pass.updatedPods {
		if !isReady(pod) {
			f.addPodCause(pod)
			return f
		}
	}
	if d, ok := pass.Object.(*appsv1.Deployment); ok {
		for _, c := range d.Status.Conditions {
			if c.Type == appsv1.DeploymentReplicaFailure {
				f.cause += ": " + shortDetail(c.Message)
			}
		}
	}
	return f
}

// detectCrashLoop returns a failure if a container is crashing, and has exited [trial.MaxFailures] times.
func detectCrashLoop(pod *corev1.Pod, c corev1.ContainerStatus, earlier earlierExits) *failure {
	exits := earlier.exitsOf(pod, c)
	if !exits.Crashing || exits.Count < trial.MaxFailures {
		return nil
	}
	cause := fmt.Sprintf("container %s of pod %s keeps crashing: it exited %d times, last with code %d (%s)", c.Name, pod.Name, exits.Count, exits.Last.ExitCode, exits.Last.Reason)
	if w := c.State.Waiting; w != nil && w.Reason == postStartErrorReason {
		cause += " after its postStart hook failed" // the hook's output can contain secrets
	}
	return &failure{cause: cause, pod: api.KeyOf(pod), container: c.Name, previous: exits.Restarted}
}

// overdue returns the workload's progress deadline, and whether it has passed.
func (s *state) overdue(pass *reconcilePass) (time.Duration, bool) {
	if d, ok := pass.Object.(*appsv1.Deployment); ok {
		c := timedOut(d)
		if c == nil || d.Spec.ProgressDeadlineSeconds == nil {
			return 0, false
		}
		if !c.LastUpdateTime.After(pass.record.Since) { // the condition was left by an earlier template
			return 0, false
		}
		return time.Duration(*d.Spec.ProgressDeadlineSeconds) * time.Second, true
	}
	// Unlike a Deployment, a StatefulSet or DaemonSet reports no deadline, so it is timed here. The timer is reset
	// while no progress is expected, as when a partition or the OnDelete strategy holds the rollout back.
	ready := countReady(pass.updatedPods)
	asleep := pass.GetAnnotations()[sleep.SinceAnnotation] != ""
	held := pass.heldByStrategy || asleep || pass.waitsForOldPods()
	if held || pass.desired == 0 || pass.complete() {
		s.progress = progress{}
		return 0, false
	}
	if s.progress.since.IsZero() || ready > s.progress.ready {
		s.progress = progress{ready, pass.now}
	}
	deadline := rollouts.Deadline(pass.Object)
	timeRemains := pass.requeueIfBefore(s.progress.since.Add(deadline))
	return deadline, !timeRemains
}

// waitsForOldPods reports whether only terminating pods hold up the rollout.
func (s *reconcilePass) waitsForOldPods() bool {
	for _, old := range s.terminatingPods {
		s.requeueIfBefore(old.DeletionTimestamp.Time) // the end of its grace period
	}
	pods := rolloutwait.Pods{Updated: s.updatedPods, Terminating: s.terminatingPods, StopsFirst: !surges(s.Object)}
	return pods.Waits(s.hub, s.now)
}

// surges reports whether o is a DaemonSet that starts a node's new pod while the old one runs.
func surges(o api.Object) bool {
	set, ok := o.(*appsv1.DaemonSet)
	if !ok || set.Spec.UpdateStrategy.RollingUpdate == nil {
		return false
	}
	surge, err := intstr.GetScaledValueFromIntOrPercent(set.Spec.UpdateStrategy.RollingUpdate.MaxSurge, 1, true)
	return err == nil && surge > 0
}

// timedOut returns the condition that reports an exceeded progress deadline, or nil.
func timedOut(d *appsv1.Deployment) *appsv1.DeploymentCondition {
	for i, c := range d.Status.Conditions {
		if c.Type == appsv1.DeploymentProgressing && c.Reason == timedOutReason {
			return &d.Status.Conditions[i]
		}
	}
	return nil
}

// addPodCause adds to f why pod is not ready.
func (f *failure) addPodCause(pod *corev1.Pod) {
	f.pod = api.KeyOf(pod)
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse {
			f.cause += fmt.Sprintf(": pod %s cannot be scheduled: %s", pod.Name, shortDetail(c.Message))
			return
		}
	}
	for _, c := range trial.Statuses(pod) {
		if c.Ready {
			continue
		}
		if c.State.Waiting == nil || c.LastTerminationState.Terminated != nil {
			f.container = c.Name
		}
		status := "is not ready"
		if w := c.State.Waiting; w != nil && w.Reason == postStartErrorReason { // its message has the hook's output
			status = "is waiting: " + w.Reason
		} else if w != nil {
			status = "is waiting: " + shortDetail(w.Reason+" "+w.Message)
		}
		f.cause += fmt.Sprintf(": container %s of pod %s %s", c.Name, pod.Name, status)
		return
	}
	f.cause += fmt.Sprintf(": pod %s is not ready", pod.Name)
}

func shortDetail(text string) string {
	return strings.TrimSpace(shorten.Bytes(text, maxDetail))
}
