// Package podrestart defines the pod annotations that control container restarts: the record of requested
// restarts, and the cap on the back-off.
//
// The API server records a request as the restartCount that a container must reach. The pod's node ends the run
// before that one, and starts the next without a back-off. The count only grows, so a request takes effect once,
// however often it is delivered.
package podrestart

import (
	"encoding/json"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Annotation holds the [Record] of a pod, as JSON. Only the API server writes it.
const Annotation = "troupe.sh/requested-restarts"

// StoppedReason is the waiting reason of a container that is stopped in place.
const StoppedReason = "Stopped"

// Record lists the restarts that were requested for a pod.
type Record struct {
	// UID is the pod's, so that the annotation has no effect in a template or a copy of the pod.
	UID types.UID `json:"uid"`
	// Serial numbers the requests for the pod.
	Serial int64 `json:"serial"`
	// Containers has the latest request for each container.
	Containers map[string]Request `json:"containers"`
}

// Request is the latest request for one container. The zero value requests nothing.
type Request struct {
	// Serial is the record's Serial at the time of the request.
	Serial int64 `json:"serial"`
	// RestartCount identifies the run to start. It is 0 if the container has never started.
	RestartCount int32 `json:"restartCount"`
	// Total is the number of requested restarts up to that run.
	Total int32 `json:"total"`
}

// RecordOf returns the record of p, which is empty unless a restart was requested.
func RecordOf(p *corev1.Pod) Record {
	text, ok := p.Annotations[Annotation]
	if !ok {
		return Record{}
	}
	var r Record
	if json.Unmarshal([]byte(text), &r) != nil || r.UID != p.UID {
		return Record{}
	}
	return r
}

// isPending reports whether the requested run of c has not begun.
func (r Request) isPending(c *corev1.ContainerStatus) bool { return r.RestartCount > c.RestartCount }

// Unrequested returns a container's restartCount without the requested restarts.
func Unrequested(p *corev1.Pod, c *corev1.ContainerStatus) int32 {
	request := RecordOf(p).Containers[c.Name]
	completed := request.Total
	if request.isPending(c) {
		completed--
	}
	return max(c.RestartCount-completed, 0)
}

// ExplainsLastExit reports whether a container is stopped in place, or a requested restart is pending or has started
// a run that has not exited. The last exit in the container's status is then no sign of a failure.
func ExplainsLastExit(p *corev1.Pod, c *corev1.ContainerStatus) bool {
	if c.State.Waiting != nil && c.State.Waiting.Reason == StoppedReason {
		return true
	}
	request := RecordOf(p).Containers[c.Name]
	if request.RestartCount != c.RestartCount {
		return request.isPending(c)
	}
	last := c.LastTerminationState.Terminated
	exitedSince := c.State.Terminated != nil || last != nil && last.ContainerID == c.ContainerID
	return request.Total > 0 && !exitedSince
}
