package lifecycle

import (
	"errors"
	"fmt"
)

// Exit makes the agent stop with an error. It does not block, and only the first call counts.
type Exit func(error)

// Failed makes the agent exit because a component has failed. The keeper or systemd restarts it.
func (exit Exit) Failed(component string, err error) {
	exit(fmt.Errorf("component %q failed: %w", component, err))
}

// RefusedError is a failure that restarting the agent with the same settings cannot resolve.
type RefusedError struct{ Err error }

func (e RefusedError) Error() string { return e.Err.Error() }

// ErrRestart requests a new agent with the same settings.
var ErrRestart = errors.New("restarting the agent to accept other nodes")

// RestartError is an [ErrRestart] with its reason.
type RestartError string

func (e RestartError) Error() string { return "restarting the agent because " + string(e) }

// Is implements the interface of [errors.Is].
func (RestartError) Is(target error) bool { return target == ErrRestart }
