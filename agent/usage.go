package agent

import (
	"context"
	"errors"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const usageWait = 10 * time.Second

// Usage returns the current resource usage of this node and its pods.
func (a *Agent) Usage(ctx context.Context) (*pod.Usage, error) {
	u, err := ask[pod.UsageOf](ctx, a, actors.UsagePath, pod.AskUsage{})
	return u.Usage, errors.Join(err, u.Err)
}

// UsagePast returns a local pod's usage history, or the node's if uid is empty.
func (a *Agent) UsagePast(ctx context.Context, uid types.UID) (*pod.UsagePast, error) {
	return ask[*pod.UsagePast](ctx, a, actors.UsagePath, pod.AskUsagePast{Pod: uid})
}

// Connections returns the rates of new connections to Services through this node.
func (a *Agent) Connections(ctx context.Context, services []string) (map[string]netproxy.Rate, error) {
	c, err := ask[netproxy.Connections](ctx, a, actors.ProxyPath, netproxy.AskConnections{Services: services})
	return c.Of, errors.Join(err, c.Err)
}

// ask sends a request to a local actor and waits for the reply.
func ask[A any](ctx context.Context, a *Agent, path string, question any) (answer A, err error) {
	wait := usageWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline))
	}
	said, err := a.System.Root.RequestFuture(a.System.NewLocalPID(path), question, wait).Result()
	if err != nil {
		return answer, err
	}
	return said.(A), nil
}
