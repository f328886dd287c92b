package dockercompat

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/podrestart"
)

// The annotations that make a pod last, stop and restart like a container of Docker.
const (
	// KeepFilesAnnotation of a pod lists the containers whose writable layer outlasts their restarts.
	KeepFilesAnnotation = "troupe.sh/keep-files"
	// RestartAnnotation of a pod restarts its containers at Docker's pace. It is [RestartAlways] or [RestartOnFailure].
	RestartAnnotation = "troupe.sh/docker-restart"
	// StoppedAnnotation of a pod keeps its app containers stopped while it is "true".
	StoppedAnnotation = "troupe.sh/stopped"
)

// The values of [RestartAnnotation].
const (
	// RestartAlways leaves the decision to the pod's restart policy.
	RestartAlways = "always"
	// RestartOnFailure leaves a container stopped after it has exited with code 0, until a restart is requested.
	RestartOnFailure = "on-failure"
)

// StoppedReason is the reason of a container that waits because of [StoppedAnnotation] or [RestartOnFailure].
const StoppedReason = podrestart.StoppedReason

// KeepsFiles reports whether a pod's [KeepFilesAnnotation] lists a container.
func KeepsFiles(annotations map[string]string, container string) bool {
	return slices.Contains(Split(annotations[KeepFilesAnnotation]), container)
}

// KeepsImage reports whether a container restarts from its own image, with the data in that image's VOLUMEs.
func KeepsImage(annotations map[string]string, container string) bool {
	return KeepsFiles(annotations, container) || KeepsVolumes(annotations, container)
}

// HoldsData reports whether a pod keeps files that its replacement would lack.
func HoldsData(annotations map[string]string) bool {
	return annotations[KeepFilesAnnotation] != "" || annotations[KeepVolumesAnnotation] != ""
}

// StopRequested reports whether a pod has [StoppedAnnotation].
func StopRequested(annotations map[string]string) bool {
	return annotations[StoppedAnnotation] == "true"
}

// IsContainerStopped reports whether a container waits with [StoppedReason].
func IsContainerStopped(c corev1.ContainerStatus) bool {
	return c.State.Waiting != nil && c.State.Waiting.Reason == StoppedReason
}

// IsStopped reports whether a pod is deliberately not ready, because a container is stopped or about to stop.
func IsStopped(p *corev1.Pod) bool {
	return StopRequested(p.Annotations) || slices.ContainsFunc(p.Status.ContainerStatuses, IsContainerStopped)
}
