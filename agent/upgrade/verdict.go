package upgrade

import (
	"fmt"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/messages"
)

// lapseTolerance is how long in total an agent that has been healthy can fail its probes after the timeout,
// as during an election. It is part of rollbackMargin.
const lapseTolerance = 5 * time.Second

// criteria are the conditions for keeping a release.
type criteria struct {
	Archive      string
	Timeout      time.Duration // until the agent is healthy
	MinReady     time.Duration // for which it then stays healthy
	FailedBefore []string      // the kinds of actors that had failed in the old agent too
}

// trialEvaluator decides from the new agent's health whether to keep its release. It does no I/O.
type trialEvaluator struct {
	criteria
	healthy      bool // since healthySince, apart from tolerated lapses
	healthySince time.Duration
	wasHealthy   bool
	observed     time.Duration // the time of the previous observation
	lapsed       time.Duration // the unhealthy time since the last healthy observation before the timeout
}

// observe takes the agent's response, or the error of the call, at a time since the trial began.
// The error is the cause of a rollback. The release is kept once the agent has been healthy for MinReady. Before
// Timeout, a problem only restarts that count. After Timeout it causes a rollback, unless the agent was healthy
// before and its lapses stay below lapseTolerance.
func (j *trialEvaluator) observe(elapsed time.Duration, status *messages.Installation, callErr error) (keep bool, _ error) {
	problem, overdue := j.problem(status, callErr), elapsed >= j.Timeout
	if problem != "" {
		j.lapsed += elapsed - j.observed
	} else if !overdue {
		j.lapsed = 0
	}
	j.observed = elapsed
	switch tolerated := j.wasHealthy && j.lapsed < lapseTolerance; {
	case problem != "" && !overdue:
		j.healthy = false
	case problem != "" && !tolerated:
		return false, fmt.Errorf("the new agent was not healthy after %s: %s", j.Timeout, problem)
	case problem == "" && !j.healthy:
		j.healthy, j.wasHealthy, j.healthySince = true, true, elapsed
	}
	return problem == "" && elapsed-j.healthySince >= j.MinReady, nil
}

func (c criteria) problem(status *messages.Installation, callErr error) string {
	switch {
	case callErr != nil:
		return "it does not respond"
	case status.GetRunningArchive() != c.Archive:
		return "the old agent is still running"
	case status.GetProblem() != "":
		return status.GetProblem()
	}
	for _, kind := range status.GetFailedActors() {
		if !slices.Contains(c.FailedBefore, kind) {
			return "the actor " + kind + " has failed"
		}
	}
	return ""
}
