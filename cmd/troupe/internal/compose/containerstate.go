package compose

import (
	"cmp"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/kubectl/pkg/util/podutils"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/dockercompat"
)

// containerState is the state of a service's container, in Docker's terms.
type containerState string

const (
	stateCreated    containerState = "created"
	stateRunning    containerState = "running"
	stateRestarting containerState = "restarting"
	stateRemoving   containerState = "removing"
	stateExited     containerState = "exited"
)

// containerNameOf returns the name of the service's container. Admission can add other containers to its pod.
func containerNameOf(pod *corev1.Pod) string {
	return cmp.Or(pod.Labels[oneOffServiceLabel], serviceOf(pod))
}

func containerStatusOf(pod *corev1.Pod) corev1.ContainerStatus {
	for _, status := range pod.Status.ContainerStatuses {
		if status.Name == containerNameOf(pod) {
			return status
		}
	}
	return corev1.ContainerStatus{}
}

// lastExitOf returns nil if the container is running, or has never run.
func lastExitOf(pod *corev1.Pod) *corev1.ContainerStateTerminated {
	status := containerStatusOf(pod)
	if status.State.Running != nil {
		return nil
	}
	return cmp.Or(status.State.Terminated, status.LastTerminationState.Terminated)
}

// isStopped reports whether the service's container is stopped, and can start again in the same pod.
func isStopped(pod *corev1.Pod) bool {
	return dockercompat.IsContainerStopped(containerStatusOf(pod))
}

func containerStateOf(pod *corev1.Pod) containerState {
	switch {
	case api.Ended(pod.Status.Phase):
		return stateExited
	case pod.DeletionTimestamp != nil:
		return stateRemoving
	case containerStatusOf(pod).State.Running != nil:
		return stateRunning
	case lastExitOf(pod) == nil:
		return stateCreated
	case pod.Spec.RestartPolicy == corev1.RestartPolicyNever, isStopped(pod):
		return stateExited
	}
	return stateRestarting
}

// healthOf returns Docker's term for a pod's readiness, or "". A pod does not show whether its image has a health
// check, so such a check is reported only while it fails.
func healthOf(pod *corev1.Pod, now time.Time) string {
	if containerStateOf(pod) != stateRunning {
		return ""
	}
	probe := pod.Spec.Containers[0].ReadinessProbe
	if podutils.IsPodReady(pod) {
		if probe == nil {
			return ""
		}
		return "healthy"
	}
	startPeriod := 90 * time.Second // Docker's default interval and retries
	if probe != nil {
		startPeriod = time.Duration(probe.PeriodSeconds) * time.Duration(probe.FailureThreshold) * time.Second
	}
	if now.Sub(containerStatusOf(pod).State.Running.StartedAt.Time) < startPeriod {
		return "starting"
	}
	return "unhealthy"
}

// describeState returns a text such as "Up 5m (healthy)".
func describeState(pod *corev1.Pod, now time.Time) string {
	current, exit := containerStatusOf(pod).State, lastExitOf(pod)
	switch state := containerStateOf(pod); {
	case state == stateRunning:
		text := "Up " + duration.HumanDuration(now.Sub(current.Running.StartedAt.Time))
		if health := healthOf(pod, now); health != "" {
			text += " (" + health + ")"
		}
		return text
	case state == stateRemoving:
		return "Removing"
	case state == stateRestarting:
		return fmt.Sprintf("Restarting (%d)", exit.ExitCode)
	case exit != nil:
		return fmt.Sprintf("Exited (%d)", exit.ExitCode)
	case state == stateExited:
		return "Exited"
	case current.Waiting != nil:
		return "Created (" + current.Waiting.Reason + ")"
	}
	return "Created"
}
