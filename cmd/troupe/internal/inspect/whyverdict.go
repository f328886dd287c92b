package inspect

import (
	"errors"
	"slices"

	"k8s.io/utils/exec"

	"github.com/troupe-sh/troupe/messages"
)

// exitProblem differs from 1, so that a script can tell a problem from a check that could not run.
const exitProblem = 2

// exitCodeError returns the result of "troupe why --exit-code". complete is false for a list that lacks some objects,
// nodes or facts.
func exitCodeError(reasons []*messages.Reason, complete bool) error {
	switch {
	case slices.ContainsFunc(reasons, isProblem):
		return exec.CodeExitError{Err: errors.New(""), Code: exitProblem} // exits without a message
	case !complete:
		return errors.New("no problem was found, but the check is incomplete: try again, or select one namespace or object")
	case slices.ContainsFunc(reasons, func(r *messages.Reason) bool { return len(r.Gaps) > 0 }):
		return errors.New("no problem was found, but the check is incomplete: try again")
	}
	return nil
}

func isProblem(r *messages.Reason) bool {
	if r.Severity == messages.Severity_SEVERITY_UNSPECIFIED { // from an older agent
		return r.State >= messages.ReasonState_REASON_STATE_STUCK
	}
	return r.Severity >= messages.Severity_SEVERITY_WARNING
}
