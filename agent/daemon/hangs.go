package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/crashes"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/nodehealth"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/internal/hang"
	"github.com/troupe-sh/troupe/messages"
)

const (
	actorCheckEvery = 30 * time.Second
	// actorTimeout is longer than it takes to replace a helper process, for which an actor may be waiting.
	actorTimeout = 3 * time.Minute
)

// actorLivenessService calls restart if an actor does not finish a message. Go cannot stop a goroutine, so
// only a new process helps. hangs is [hang.Monitor.Hangs].
func actorLivenessService(system *actor.ActorSystem, hangs func(context.Context, hang.Process) bool, restart func(cause string)) lifecycle.Service {
	watch := func(ctx context.Context) {
		for lifecycle.Sleep(ctx, actorCheckEvery) {
			for _, turn := range supervise.Turns(system) {
				if hangs(ctx, actorProcess(turn)) && !turn.Ended() {
					restart(fmt.Sprintf("%s did not finish handling %s", turn.Path, turn.Message))
					return
				}
			}
		}
	}
	return lifecycle.Service{Name: "actor-liveness", Purpose: "restarts the agent when an actor hangs", Run: lifecycle.Loop(watch)}
}

// actorProcess takes the end of turn for the response to a ping.
func actorProcess(turn supervise.Turn) hang.Process {
	ping := func(context.Context) error {
		if !turn.Ended() {
			return errors.New("the actor is still handling the message")
		}
		return nil
	}
	return hang.Process{Name: "actor " + turn.Kind, Ping: ping, PID: os.Getpid, Timeout: actorTimeout}
}

// reportHangs adds unresponsive processes to "troupe why", and also an earlier agent's hang.
func reportHangs(a *agent.Agent, monitor *hang.Monitor, last crashes.Crash, report string) {
	if nodehealth.HungAgent(last, report, time.Now()) != nil {
		monitor.Record(catalog.AgentHung, "The agent restarted at "+last.Time.UTC().Format(time.RFC3339)+", because an actor hung")
	}
	node := api.Key{Resource: "nodes", Name: a.Node}
	a.SetObserver("hangs", func(context.Context) (found []*messages.Observation, _ error) {
		for _, u := range monitor.Unresponsive() {
			found = append(found, why.Observation(node, "", nodehealth.UnresponsiveProcess(u)))
		}
		if r := nodehealth.HungAgent(last, report, time.Now()); r != nil {
			found = append(found, why.Observation(node, "", r))
		}
		return found, nil
	})
}
