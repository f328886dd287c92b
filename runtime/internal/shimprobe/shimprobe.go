// Package shimprobe defines how the agent runs an exec probe with the shim's program.
//
// The program gets [Action] as its only argument, and a [Request] as JSON on standard input. It passes on the
// command's output, and writes a [Result] as JSON to standard error. SIGTERM cancels the probe.
package shimprobe

import (
	"errors"
	"time"
)

// ErrStartThrottled is the cause of a start that timed out in a throttled container.
var ErrStartThrottled = errors.New("the CPU limit of the container or its pod kept the command from starting")

// Action is the argument that selects a probe.
const Action = "probe"

// StderrFD carries the command's standard error, apart from the program's own.
const StderrFD = 3

// Request is a command to run in a container.
type Request struct {
	Namespace    string // containerd's
	ContainerID  string
	Bundle       string
	Command      []string
	StartTimeout time.Duration
	Timeout      time.Duration // counted from the command's start
}

// Outcome is how a probe ended.
type Outcome string

// The outcomes.
const (
	Exited        Outcome = "exited"
	TimedOut      Outcome = "timedOut"
	StartFailed   Outcome = "startFailed"
	StartTimedOut Outcome = "startTimedOut"
	Canceled      Outcome = "canceled"
)

// Result is the response to a [Request].
type Result struct {
	Outcome  Outcome
	ExitCode int    // for Exited
	Error    string // for StartFailed
}
