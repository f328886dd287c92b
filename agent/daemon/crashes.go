package daemon

import (
	"context"
	"errors"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/crashes"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/nodehealth"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// recordingExit returns an Exit that records its cause before it calls stop, because the shutdown
// of a failed agent can hang.
func recordingExit(recorder *crashes.Recorder, stop context.CancelCauseFunc) lifecycle.Exit {
	return func(err error) {
		if errors.Is(err, lifecycle.ErrRestart) || errors.As(err, &lifecycle.RefusedError{}) {
			// Neither is a crash: the agent restarts on purpose, or refuses to run, as with conflicting settings,
			// an outdated version or a duplicate node identity.
			recorder.Stopping()
		} else {
			recorder.Failed(err)
		}
		stop(err)
	}
}

// reportCrashes adds the crashes of earlier agents to the metrics and to "troupe why". It must
// precede the API server, so that a leader's first check for problems includes them.
func reportCrashes(a *agent.Agent, history crashes.History, report string) {
	a.Metrics.MustRegister(history)
	a.SetObserver("crashes", func(context.Context) ([]*messages.Observation, error) {
		r := nodehealth.CrashLoop(history, report, time.Now())
		if r == nil {
			return nil, nil
		}
		return []*messages.Observation{why.Observation(api.Key{Resource: "nodes", Name: a.Node}, "", r)}, nil
	})
}
