package trial

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/podrestart"
)

const (
	// MaxFailures is the number of failed starts or runs that starts a trial, and that fails a trial or a rollout.
	MaxFailures = 3
	// StableRun is the length of a run after which an exit is not part of a crash loop, as in kubelet.
	StableRun = 10 * time.Minute

	// rebootReason is the reason of an exit that the node did not observe, as in Kubernetes.
	rebootReason = "Unknown"
)

// Exits summarizes a container's exits. A failed start and a failed postStart hook also end in an exit.
type Exits struct {
	Count     int32                            // in the pod's whole life, without requested restarts
	Last      *corev1.ContainerStateTerminated // nil if the container has never exited
	LastRun   time.Duration                    // 0 if it is unknown
	Restarted bool                             // the next run has begun
	Rebooted  bool                             // a reboot of the node ended the last run
	Crashing  bool                             // the container is not ready, and its last run was short and ended by neither a request nor a reboot
}

// ExitsOf returns the exits of one of pod's containers.
func ExitsOf(pod *corev1.Pod, c corev1.ContainerStatus) Exits {
	last := cmp.Or(c.State.Terminated, c.LastTerminationState.Terminated)
	if last == nil {
		return Exits{}
	}
	// A container is reported as waiting until its postStart hook has finished, but already has its new ID.
	inPostStart := last.ContainerID != "" && last.ContainerID != c.ContainerID
	requested := podrestart.ExplainsLastExit(pod, &c)
	e := Exits{Count: podrestart.Unrequested(pod, &c), Last: last, Restarted: c.State.Running != nil || inPostStart}
	if !e.Restarted && !requested {
		e.Count++ // RestartCount does not include the last exit yet
	}
	// As in Kubernetes, a container that failed to start has the Unix epoch as its start time.
	if last.StartedAt.Unix() > 0 {
		e.LastRun = last.FinishedAt.Sub(last.StartedAt.Time)
	}
	e.Rebooted = last.Reason == rebootReason
	interrupted := requested || e.Rebooted
	ranBriefly := e.LastRun <= StableRun
	e.Crashing = !c.Ready && ranBriefly && !interrupted
	return e
}

// Statuses returns the statuses of pod's init containers and app containers.
func Statuses(pod *corev1.Pod) []corev1.ContainerStatus {
	return slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses)
}

// Restarts returns the number of restarts of all of pod's containers, without the requested ones.
func Restarts(pod *corev1.Pod) (n int32) {
	for _, c := range Statuses(pod) {
		n += podrestart.Unrequested(pod, &c)
	}
	return n
}

// Works reports whether pod is ready, and not just between two crashes, as a pod without probes can be.
func Works(pod *corev1.Pod, now time.Time) bool {
	if pod.DeletionTimestamp != nil {
		return false
	}
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue {
			return Restarts(pod) == 0 || now.Sub(c.LastTransitionTime.Time) >= MinReady
		}
	}
	return false
}
