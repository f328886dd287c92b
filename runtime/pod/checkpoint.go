package pod

import "time"

// ContainerCheckpoint is the state of a container worker, the actor that manages one container, that neither the
// runtime nor the pod's status records. A restarted worker resumes from it. It is stored as JSON.
type ContainerCheckpoint struct {
	// Attempt identifies the container that runs or is about to start.
	Attempt uint32 `json:"attempt"`
	// Streak counts the consecutive restarts up to Attempt, and determines the next back-off.
	Streak int `json:"streak,omitempty"`
	// ReplacesUnhealthy is set while Attempt starts in place of a container that failed a probe.
	ReplacesUnhealthy bool `json:"replacesUnhealthy,omitempty"`
	// PostStartPending is set from before the container's creation until its postStart hook returns.
	PostStartPending bool `json:"postStartPending,omitempty"`
	// Interrupted is set once a node's shutdown stops Attempt, whose exit then does not count as a success.
	Interrupted bool `json:"interrupted,omitempty"`
	// Stop is zero unless the worker has decided to stop the container. [Ending] covers a pod's termination.
	Stop ContainerStop `json:"stop,omitzero"`
}

// AfterReboot returns the part of c that outlives the container's process.
func (c ContainerCheckpoint) AfterReboot() ContainerCheckpoint {
	if !c.Interrupted {
		return ContainerCheckpoint{}
	}
	return ContainerCheckpoint{Attempt: c.Attempt, Interrupted: true}
}

// ContainerStop is the progress of stopping one container of a pod that keeps running.
type ContainerStop struct {
	Cause     StopCause     `json:"cause"`
	Message   string        `json:"message"`             // of the Killing event
	HookError string        `json:"hookError,omitempty"` // for PostStartFailed
	Signaled  bool          `json:"signaled,omitempty"`  // the stop signal was sent
	Left      time.Duration `json:"-"`                   // of the grace period; stored as a deadline

	// RequestedAt is when the stop began, if it is for a requested restart.
	RequestedAt time.Time `json:"requestedAt,omitzero"`
}

// StopCause is why a worker stops its container.
type StopCause string

// The causes. SpecChanged includes a requested restart, and a resize that requires a restart.
const (
	ProbeFailed     StopCause = "ProbeFailed"
	PostStartFailed StopCause = "PostStartFailed"
	SpecChanged     StopCause = "SpecChanged"
	SandboxLost     StopCause = "SandboxLost"
	RestartingAll   StopCause = "RestartingAll"
)
