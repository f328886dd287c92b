package agent

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/actors/node/usage"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const actorRequestTimeout = 10 * time.Second

// Usage returns the current resource usage of this node and its pods.
func (a *Agent) Usage(ctx context.Context) (*pod.Usage, error) {
	u, err := requestActor[pod.UsageOf](ctx, a, actors.UsagePath, pod.AskUsage{})
	return u.Usage, errors.Join(err, u.Err)
}

// UsagePast returns a local pod's usage history, or the node's if uid is empty.
func (a *Agent) UsagePast(ctx context.Context, uid types.UID) (*pod.UsagePast, error) {
	return requestActor[*pod.UsagePast](ctx, a, actors.UsagePath, pod.AskUsagePast{Pod: uid})
}

// observeLimits reports the local pods that their resource limits hold back.
func (a *Agent) observeLimits(ctx context.Context) (all []*messages.Observation, err error) {
	if _, runsPods := a.actorStatus(actors.UsagePath); !runsPods {
		return nil, nil
	}
	reached, err := requestActor[usage.LimitsReached](ctx, a, actors.UsagePath, usage.AskLimits{})
	for _, c := range reached.Containers {
		key := journal.Key[*corev1.Pod](c.Pod.Namespace, c.Pod.Name)
		if p := journal.MustLookup[*corev1.Pod](a.Replica(), key); p != nil && !api.Ended(p.Status.Phase) {
			for _, r := range c.Reasons(p) {
				all = append(all, why.Observation(key, types.UID(c.Pod.UID), r))
			}
		}
	}
	return all, errors.Join(err, reached.Err)
}

// Connections returns the rates of new connections to Services through this node.
func (a *Agent) Connections(ctx context.Context, services []string) (map[string]netproxy.Rate, error) {
	c, err := requestActor[netproxy.Connections](ctx, a, actors.ProxyPath, netproxy.AskConnections{Services: services})
	return c.Of, errors.Join(err, c.Err)
}

// requestActor sends a request to a local actor and waits for the reply.
func requestActor[A any](ctx context.Context, a *Agent, path string, question any) (answer A, err error) {
	wait := actorRequestTimeout
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline))
	}
	reply, err := a.System.Root.RequestFuture(a.System.NewLocalPID(path), question, wait).Result()
	if err != nil {
		return answer, err
	}
	return reply.(A), nil
}
