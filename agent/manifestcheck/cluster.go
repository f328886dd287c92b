package manifestcheck

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/accounts"
	"github.com/troupe-sh/troupe/actors/control/apiservice"
	"github.com/troupe-sh/troupe/actors/control/dnsservice"
	"github.com/troupe-sh/troupe/actors/control/initial"
	"github.com/troupe-sh/troupe/actors/control/persistentvolumes"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/builtin"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/apiserver/agentapi"
	"github.com/troupe-sh/troupe/cluster/journal/model"
	"github.com/troupe-sh/troupe/internal/loopback"
	"github.com/troupe-sh/troupe/runtime/container"
)

// cluster is an agent's API server on an in-memory journal. It has no listener and runs no pod. Controllers
// act only during [cluster.settle].
type cluster struct {
	agent    *agent.Agent
	client   *rest.Config
	settings *settings.Settings
}

// startCluster starts an empty cluster. fail is called if the cluster stops working.
func startCluster(s *settings.Settings, log *slog.Logger, fail func(error)) (*cluster, error) {
	journal := model.New(model.Options{Decode: api.Decode})
	a := agent.New(agent.Config{
		Shared: actors.Shared{
			System: supervise.NewSystem(log), Node: s.Name, Kernel: mailbox.Real(), Log: log,
			Network: actors.Network{Pods: s.Pods, Services: s.Services, Domain: s.ClusterDomain, Options: s.Network},
		},
		Replica: journal.Hub, Journal: journal, Decides: actors.Registry,
		Fell: func(tree string, err error) { fail(fmt.Errorf("the %s tree failed: %w", tree, err)) },
	})
	a.Features = builtin.AdmissionOnly(a, s)
	noEncryption := func(_ api.Key, value []byte) []byte { return value }
	a.Lead(actors.ControlDeps{Seal: noEncryption})
	c := &cluster{agent: a, settings: s}
	// Only logs, exec, metrics and gRPC calls use the streams and the runtime, and a check makes no such request.
	config := apiserver.Config{Streams: struct{ apiserver.Streams }{}}
	config.ExternalIPs.Deny = s.DenyExternalIPs
	served, err := a.API(config, agentapi.Deps{Runtime: struct{ container.Runtime }{}})
	if err != nil {
		c.stop()
		return nil, err
	}
	admin := &user.DefaultInfo{Name: "troupe-check", Groups: []string{user.SystemPrivilegedGroup, user.AllAuthenticated}}
	c.client = loopback.Config(served.REST.Handles, admin, "troupe-check")
	return c, nil
}

func (c *cluster) stop() {
	c.agent.Stop()
	c.agent.System.Shutdown()
}

// createDefaults has the controllers create what every cluster and every namespace has.
func (c *cluster) createDefaults(ctx context.Context) error {
	hub, services := c.agent.Replica(), c.agent.Services
	for _, controller := range []func(mailbox.Work) reconcile.Decider{
		initial.New(hub, services.Prefix, services.Prefix6),
		apiservice.New(hub, services, netip.AddrPort{}),
		dnsservice.New(hub, services.DNS()),
		persistentvolumes.NewClass(hub),
		accounts.New(hub, func() []byte { return nil }), // there is no CA bundle
	} {
		if err := c.settle(ctx, controller); err != nil {
			return fmt.Errorf("create the default objects: %w", err)
		}
	}
	return nil
}

// settle commits a controller's changes and runs its tasks, until it has none left.
func (c *cluster) settle(ctx context.Context, controller func(mailbox.Work) reconcile.Decider) error {
	d := controller(c.agent.Kernel.New())
	if follower, ok := d.(reconcile.Follower); ok {
		follower.Reset() // makes the controller read the current state
	}
	for {
		switch decision := d.Decide(time.Now()); {
		case len(decision.Changes) > 0:
			if err := c.commit(ctx, decision.Changes...); err != nil {
				return err
			}
		case decision.Task != nil:
			decision.Task.Done(decision.Task.Do(ctx))
		default:
			return nil
		}
	}
}

func (c *cluster) commit(ctx context.Context, changes ...command.Change) error {
	done, err := c.agent.Asker().Commit(ctx, &command.Commit{ID: string(uuid.NewUUID()), Author: command.Author{Actor: "check"}, Changes: changes})
	if err != nil {
		return err
	}
	if done.Err != nil {
		return done.Err
	}
	for _, result := range done.Results {
		if result.Err != nil {
			return result.Err
		}
	}
	return nil
}

// get returns a stored object, or nil.
func (c *cluster) get(key api.Key) api.Object { return reconcile.Lookup(c.agent.Replica())(key) }
