package inspect

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/messages"
)

// An actor is a component of the agent. Its supervisor restarts it after a failure, up to a limit per period. At the
// limit, SUSPEND retries with a backoff, and EXIT terminates the agent.

// supervised returns an actor with that many restarts left. action is what its supervisor does at the limit.
func supervised(left int64, action messages.ActorLimitAction) *messages.Actor {
	return &messages.Actor{Supervision: &messages.ActorSupervision{
		Supervisor: "node/pods", Strategy: "one for one", RestartLimit: 5, Period: durationpb.New(10 * time.Minute), RestartsLeft: left, AtLimit: action,
	}}
}

func TestDescribeShowsSupervision(t *testing.T) {
	now := time.Unix(1700000000, 0)
	past := timestamppb.New(now.Add(-30 * time.Second))
	a := supervised(0, messages.ActorLimitAction_ACTOR_LIMIT_ACTION_SUSPEND)
	a.RetryTime = timestamppb.New(now.Add(2 * time.Second))
	a.Pending = []*messages.ActorPending{{What: "podworker.isolateRetry", Due: past}}
	a.LastFailure, a.RecentFailures = "boom", []*messages.ActorFailure{{Time: past, Reason: "boom", Message: "pod.Run"}}
	container := &corev1.ContainerStatus{RestartCount: 3}
	container.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 137, Reason: "OOMKilled"}
	var out strings.Builder
	if err := describeActor(&out, a, container, now); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"Next retry:    in 2s",
		"Supervisor:    node/pods (one for one)",
		"Restart limit: 5 in 10m, 0 left; then it is retried with a growing delay",
		"Container:     restart count 3, last exit code 137 (OOMKilled)",
		"Waits for:     podworker.isolateRetry overdue by 30s",
		"Failures:      30s ago, at pod.Run: boom",
	} {
		if !strings.Contains(out.String(), want+"\n") {
			t.Errorf("missing %q in:\n%s", want, &out)
		}
	}
}

// A manual restart counts against the limit. An empty result means no warning.
func TestRestartWarnsBeforeTheAgentExits(t *testing.T) {
	const exit, suspend = messages.ActorLimitAction_ACTOR_LIMIT_ACTION_EXIT, messages.ActorLimitAction_ACTOR_LIMIT_ACTION_SUSPEND
	for a, want := range map[*messages.Actor]string{
		supervised(2, exit):    "",
		supervised(1, exit):    "another failure",
		supervised(0, exit):    "which terminates the agent",
		supervised(0, suspend): "",
		{}:                     "", // from an older agent
	} {
		if got := restartWarning(a); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%v: warning %q, want %q", a, got, want)
		}
	}
}
