package pod

import (
	"syscall"

	corev1 "k8s.io/api/core/v1"
)

// ReasonInterrupted is the reason of a container that exited with 0 after it was stopped for a node's shutdown.
const ReasonInterrupted = "NodeShutdown"

// Interrupted returns the state of a container that was stopped for a node's shutdown, and exited as in t. A success
// becomes a failure, with the exit code of a process that SIGTERM has killed.
func Interrupted(t *corev1.ContainerStateTerminated) *corev1.ContainerStateTerminated {
	if t.ExitCode != 0 {
		return t
	}
	failed := t.DeepCopy()
	failed.ExitCode, failed.Reason = 128+int32(syscall.SIGTERM), ReasonInterrupted
	if failed.Message == "" {
		failed.Message = "The container exited with code 0 after it was stopped for a node shutdown, so its work may be unfinished"
	}
	return failed
}
