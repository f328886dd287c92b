package daemon

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/backupmaintenance"
	"github.com/troupe-sh/troupe/actors/control/guests"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/credentials"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/member"
	"github.com/troupe-sh/troupe/agent/noderuntime"
	"github.com/troupe-sh/troupe/agent/replica"
	"github.com/troupe-sh/troupe/agent/servicemanager"
	"github.com/troupe-sh/troupe/agent/serving"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/agent/singlenode"
	"github.com/troupe-sh/troupe/apiserver/dashboard"
	"github.com/troupe-sh/troupe/apiserver/imageresolver"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/internal/build"
	"github.com/troupe-sh/troupe/internal/hang"
	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/internal/tracing/otlp"
	"github.com/troupe-sh/troupe/runtime/disk/service"
)

// This file has the longer steps of the start-up and shutdown sequence in daemon.go. On a single node,
// their cluster argument is nil.

// openStateAndRuntime opens both concurrently. After an error, one of them can still be open.
func openStateAndRuntime(ctx context.Context, s *settings.Settings, cluster *member.Cluster, monitor *hang.Monitor, log *slog.Logger) (state *replica.Replica, containers *noderuntime.Runtime, err error) {
	var opening sync.WaitGroup
	var stateErr error
	opening.Go(func() { state, stateErr = replica.Open(s, cluster, log) })
	containers, err = noderuntime.OpenMonitored(ctx, s, cluster.ImagePeers, monitor, log)
	opening.Wait()
	return state, containers, cmp.Or(stateErr, err)
}

// openTraces returns the span recorder, which also exports if an OTLP endpoint is set.
func openTraces(ctx context.Context, s *settings.Settings, log *slog.Logger) (_ *tracing.Recorder, stop func(), err error) {
	if s.OTLPEndpoint == "" {
		return tracing.New(time.Now, nil), func() {}, nil
	}
	exporter, err := otlp.New(ctx, s.OTLPEndpoint, s.Name, build.Version(), log)
	if err != nil {
		return nil, nil, err
	}
	return tracing.New(time.Now, exporter.Export), exporter.Close, nil
}

func newAgent(s *settings.Settings, system *actor.ActorSystem, cluster *member.Cluster, state *replica.Replica, exit lifecycle.Exit, log *slog.Logger) *agent.Agent {
	pool := mailbox.NewCrew() // the goroutines that run the actors
	c := agent.Config{
		Shared: actors.Shared{
			System: system, Node: s.Name, Kernel: pool.Kernel(), Log: log,
			Network: actors.Network{Pods: s.Pods, NodeBits: s.NodeCIDRMaskSize, Services: s.Services, Domain: s.ClusterDomain, Options: s.Network},
		},
		Replica: state.Hub, History: state.History, Dashboard: dashboard.Handler, Fell: exit.Failed, Trees: supervise.Options{Dispatcher: pool},
	}
	if cluster != nil {
		c.Leader, c.Histories = cluster.Leader, cluster.Histories
	}
	a := agent.New(c)
	if state.Journal != nil {
		a.Journal = state.Journal
		a.Metrics.MustRegister(state.Journal, state.BackupMetrics())
	}
	return a
}

// openIdentity returns the node's certificate store in a renewer. A single node has its own CA.
func openIdentity(ctx context.Context, s *settings.Settings, cluster *member.Cluster, state *replica.Replica, exit lifecycle.Exit, log *slog.Logger) (*singlenode.Node, join.Renewer) {
	if cluster != nil {
		return nil, cluster.Renewer()
	}
	if single := singlenode.Open(ctx, s, state.Sealer, exit, log); single != nil {
		return single, join.Renewer{Store: single.Store}
	}
	return nil, join.Renewer{} // a single node without the TLS API
}

// controlDeps returns the dependencies of the scheduler and the controllers, which run while this node is
// the leader.
func controlDeps(s *settings.Settings, a *agent.Agent, cluster *member.Cluster, state *replica.Replica, keys *credentials.Credentials, images *imageresolver.Service) actors.ControlDeps {
	passwords := serving.BackupPasswords(s, a, cluster)
	d := actors.ControlDeps{
		Seal: state.Sealer.Seal, Patience: s.Timeouts(), Guests: guests.All, CA: keys.CABundle, Signer: keys.Signer(), Admit: a.Admit,
		Disks: passwords.Clients, StateBackups: state.StateBackups(), NoLoadBalancer: !s.LoadBalancer, NodeLeases: true,
		NoEscalation: !s.Escalation, FetchImages: images.Fetch,
	}
	d.BackupMaintenance = &backupmaintenance.Config{Maintain: serving.MaintenanceCalls(s, cluster, passwords), Locks: state.BackupLocks}
	if keys.Store != nil {
		d.BackupMaintenance.ClusterID = keys.Store.Identity().Cluster
	}
	if cluster != nil {
		d.Servers, d.Leadership = cluster.RaftServers(), cluster.Leadership()
	} else {
		d.API = singlenode.PodAPI(s)
	}
	return d
}

// statusLine returns the line for "systemctl status".
func statusLine(a *agent.Agent) string {
	if a.Heartbeats != nil {
		if problem := a.Heartbeats.Problem(); problem != "" {
			return "Node " + a.Node + " is not ready: " + problem
		}
	}
	return "Node " + a.Node + " is running"
}

// stopPodsIfRequested terminates the pods if the agent's SIGTERM is meant for them too, and then waits for their
// volumes' standby copies.
func stopPodsIfRequested(ctx context.Context, a *agent.Agent, s *settings.Settings, manager *servicemanager.Manager, disks *service.Server) {
	limit := s.Shutdown.GracePeriod.Duration
	switch grace, byDown := s.Dirs().TakePodStop(); {
	case byDown:
		a.Log.Info("terminating the pods and unmounting their external volumes", "grace_period", grace)
		if err := a.StopPods(ctx, grace); err != nil {
			a.Log.Warn("some pods may still be running", "error", err)
			return
		}
		awaitLastCopies(ctx, disks, time.Now().Add(limit), a.Log)
	case manager.HostIsShuttingDown(ctx):
		deadline := time.Now().Add(limit)
		stopPods(ctx, a, s, manager)
		awaitLastCopies(ctx, disks, deadline, a.Log)
	}
}

func awaitLastCopies(ctx context.Context, disks *service.Server, deadline time.Time, log *slog.Logger) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	if disks.AwaitLastCopies(ctx) != nil {
		log.Warn("the shutdown grace period has ended, so some standby copies may lack the last writes")
	}
}

// stopPods terminates the pods for a host shutdown, while all parts of the agent still work.
func stopPods(ctx context.Context, a *agent.Agent, s *settings.Settings, manager *servicemanager.Manager) {
	c := s.Shutdown
	grace := c.GracePeriod.Duration
	if grace == 0 {
		return
	}
	a.Log.Info("the host is shutting down: terminating the pods", "grace_period", grace)
	manager.ExtendStopTimeout("Terminating pods", grace+agent.ShutdownOverrun)
	began := time.Now()
	if err := a.ShutDown(ctx, grace, min(c.CriticalPods.Duration, grace/2)); err != nil {
		a.Log.Warn("some pods may still be running", "error", err)
		return
	}
	a.Log.Info("terminated the pods", "duration", time.Since(began).Round(time.Millisecond))
}
