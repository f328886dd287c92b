// Package daemon runs the agent on a real host. [Run] is the start-up sequence: each step opens one
// part from the results of earlier steps and defers its Close, so the agent stops in reverse order.
package daemon

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/agent/builtin"
	"github.com/troupe-sh/troupe/agent/crashes"
	"github.com/troupe-sh/troupe/agent/credentials"
	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/emulation"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/logging"
	"github.com/troupe-sh/troupe/agent/member"
	"github.com/troupe-sh/troupe/agent/nodehost"
	"github.com/troupe-sh/troupe/agent/servicemanager"
	"github.com/troupe-sh/troupe/agent/serving"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/apiserver/clusterimages"
	"github.com/troupe-sh/troupe/apiserver/imageresolver"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/listener"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/build"
	"github.com/troupe-sh/troupe/internal/hang"
	"github.com/troupe-sh/troupe/netproxy/wireguard"
	"github.com/troupe-sh/troupe/runtime/disk"
)

// Run runs the agent until signaled ends or a part fails. It reloads the settings at each hangup.
// systemd is nil unless the agent is a systemd service.
func Run(signaled context.Context, s *settings.Settings, systemd *servicemanager.Systemd, hangups <-chan os.Signal) error {
	return RunWithAbort(signaled, s, systemd, hangups, func() {})
}

// RunWithAbort is like [Run], and calls abort when an actor hangs. abort should end the process, because that
// actor can block the orderly exit that follows.
func RunWithAbort(signaled context.Context, s *settings.Settings, systemd *servicemanager.Systemd, hangups <-chan os.Signal, abort func()) error {
	if err := s.Dirs().CheckVanished(); err != nil && s.Restore.File == "" { // a restore replaces the lost state
		return lifecycle.RefusedError{Err: err}
	}
	level := &slog.LevelVar{}
	level.Set(s.Level)
	log := logging.New(s.Name, s.Dirs().Log(), level)
	unlock, err := lockDirs(s.Dirs())
	if err != nil {
		return err
	}
	defer unlock()
	switch {
	case s.RenewCA:
		return datadir.RenewCA(s, log, os.Stdout)
	case s.Recover:
		return datadir.Recover(s, log)
	case s.Restore.File != "":
		return datadir.Restore(s, log, os.Stdout)
	}
	if err := s.Dirs().CheckMove(); err != nil {
		return lifecycle.RefusedError{Err: err}
	}
	if err := datadir.Prepare(s, log); err != nil {
		return err
	}
	if err := s.Unchanged(); err != nil { // the Service range must be that of the stored Services
		return err
	}
	if err := datadir.ResumeNetwork(s); err != nil {
		return err
	}
	manager, err := servicemanager.Open(signaled, servicemanager.Config{
		Dirs: s.Dirs(), Socket: s.Socket, Systemd: systemd, Restart: s.Restart, Log: log, Monitor: hang.NewMonitor(s.Dirs().Lockfile(), log),
	})
	if err != nil {
		return err
	}
	defer manager.Close()
	recorder := crashes.Open(s.Dirs(), build.Version(), log)
	unregister := context.AfterFunc(signaled, recorder.Stopping)
	defer unregister()
	err = run(signaled, s, manager, recorder, level, hangups, abort)
	// Not deferred, so that a panic is not recorded as an orderly exit.
	recorder.Close()
	if signaled.Err() != nil && errors.Is(err, context.Canceled) { // stopped while waiting for other nodes
		return nil
	}
	return err
}

func lockDirs(dirs agentdirs.Dirs) (unlock func(), err error) {
	if err := dirs.Own(); err != nil { // rejects directories with unrelated files
		return nil, err
	}
	if err := errors.Join(os.MkdirAll(dirs.Data, 0o755), os.MkdirAll(dirs.Run, 0o755)); err != nil {
		return nil, err
	}
	return dirs.Lock()
}

// run starts all parts of the agent, and blocks until the agent must stop. Package agent describes the four
// trees of actors. "defer tree.Start(services...)()" starts services now and stops them on return.
func run(signaled context.Context, s *settings.Settings, manager *servicemanager.Manager, recorder *crashes.Recorder, level *slog.LevelVar, hangups <-chan os.Signal, abort func()) (err error) {
	closeAndReport := func(c io.Closer) { err = errors.Join(err, c.Close()) }
	ctx, cancel := context.WithCancelCause(signaled) // ends when the agent must stop
	defer cancel(nil)
	log, exit := manager.Log, recordingExit(recorder, cancel)

	// The actor system and the host tree.
	system := supervise.NewSystem(log)
	defer system.Shutdown()
	tree, err := lifecycle.StartTree(system, log, func(err error) { exit.Failed("host", err) })
	if err != nil {
		return err
	}
	defer tree.Stop()

	// The watchdogs. They start first and stop last, because any later step can hang, and so can the shutdown.
	if manager.Systemd != nil {
		defer tree.Start(manager.Systemd.WatchdogService())()
	}
	monitor := manager.Monitor
	restartHungAgent := func(cause string) {
		recorder.Hung(cause) // the next agent logs it, since logging may be what hangs
		abort()
		cancel(errors.New(cause))
	}
	defer tree.Start(
		actorLivenessService(system, monitor.Hangs, restartHungAgent),
		lifecycle.Liveness("wireguard", monitor, hang.Only(wireguard.Process(s.RunDir))), // member.Open waits for that process
	)()

	// The volumes. Opening them resumes pods that an interrupted backup left paused.
	disks := disk.Open(disk.Dir(s.DataDir), s.CgroupParent, log)
	disks.Watchdog = func() (string, error) { return settings.Program("troupe-backup") }

	// Cluster membership. On a single node, cluster is nil.
	createsCluster := datadir.CreatesCluster(s)
	clients := &listener.Clients{}
	cluster, err := member.Open(ctx, member.Config{Settings: s, System: system, Clients: clients, Start: tree.Start, Exit: exit, Log: log})
	if err != nil {
		return err
	}
	defer closeAndReport(cluster)
	if cluster != nil {
		defer tree.Start(append(cluster.PortServices(), priorityService(log))...)()
	}

	// The Kubernetes version, which must be set before Kubernetes' code runs.
	if !cluster.IsWorker() {
		unrecorded := cluster.RequiredAtJoin()
		if createsCluster {
			unrecorded = features.OfNewCluster()
		}
		if err := emulation.Select(s.Dirs(), unrecorded, log); err != nil {
			return err
		}
	}

	// The cluster state and the container runtime.
	state, containers, err := openStateAndRuntime(ctx, s, cluster, monitor, log)
	defer closeAndReport(state)
	defer containers.Close()
	if err != nil {
		return err
	}
	if err := s.Dirs().RecordOnHost(); err != nil {
		log.Warn("cannot record the data directory on the host, so a start without that directory would create an empty node", "error", err)
	}
	manager.UseKeeper(containers.Keeper) // the keeper process collects container logs and outlives the agent
	defer tree.Start(append(containers.Services(), state.CacheService())...)()
	if err := datadir.CheckFeatures(state.Hub().Snapshot()); err != nil { // before this server can lead
		return err
	}
	if err := s.BypassProxy(); err != nil { // a joining node has just learned the cluster's ranges
		return err
	}

	// The agent with its features, the cluster tree and the control tree.
	spans, closeTraces, err := openTraces(ctx, s, log)
	if err != nil {
		return err
	}
	defer closeTraces()
	a := newAgent(s, system, cluster, state, exit, log)
	a.Host = tree.Running
	a.Spans = spans
	a.Listeners = containers.Listeners
	defer a.Stop()
	reportCrashes(a, recorder.History(), s.Dirs().CrashReport())
	reportHangs(a, monitor, recorder.History().Last, s.Dirs().CrashReport())
	single, renewer := openIdentity(ctx, s, cluster, state, exit, log)
	keys, err := credentials.Open(a, renewer, clients)
	if err != nil {
		return err
	}
	listeners := &serving.Listeners{Agent: a, Credentials: keys, Clients: clients}
	clusterImages := a.ClusterImages(clusterimages.Config{Store: containers.Containers, Servers: cluster.Servers, Workers: cluster.Workers})
	imageResolver := a.ImageResolver(imageresolver.Config{
		Image: containers.Containers.Image, Servers: cluster.Servers, Workers: cluster.Workers,
		Shortage: func() imageresolver.Shortage { return measureShortage(s.DataDir) },
	})
	a.Features = builtin.All(builtin.Host{
		Agent: a, Settings: s, Cluster: cluster.Name(), Peers: cluster, Mesh: cluster.Mesh(), LastContact: state.LastContact, ServeAPI: listeners.CertifyAndServe,
		HostPorts: containers.HostPorts, Images: clusterImages, ImageResolver: imageResolver, OpenLayer: containers.Containers.Layer, Exit: exit, SaveNetwork: keys.SaveNetwork,
		Systemd: manager.Systemd != nil, LeaseLeft: containers.Keeper.LeaseLeft, TestContainer: containers.Containers.TestContainer, Monitor: monitor,
	})
	startup, permanent := a.Features.Services()
	endStartup := tree.Start(startup...)
	defer endStartup()
	if cluster != nil {
		memberServices, err := cluster.Start(a)
		if err != nil {
			return err
		}
		defer tree.Start(memberServices...)()
	}
	if state.Journal != nil {
		a.Lead(controlDeps(s, a, cluster, state, keys, imageResolver))
	}

	// The API. running outlasts a signal, so that a host shutdown finds a working node.
	running, stopRunning := context.WithCancel(context.Background())
	defer stopRunning()
	apiServer, err := serving.Open(running, serving.Config{
		Settings: s, Agent: a, Cluster: cluster, Single: single, Credentials: keys, Listeners: listeners,
		Replica: state, Runtime: containers, Disks: disks, Images: clusterImages, ImageResolver: imageResolver, LogLevel: level,
	})
	if err != nil {
		return err
	}
	defer disks.Close() // the API is the only way to pause pods
	defer apiServer.Close()
	defer tree.Start(append(permanent, apiServer.Services(manager.API)...)...)()
	if err := state.Await(ctx); err != nil || ctx.Err() != nil {
		return cmp.Or(signaled.Err(), context.Cause(ctx), err)
	}
	if err := datadir.CheckFeatures(state.Hub().Snapshot()); err != nil { // again, now that the state has loaded
		return err
	}
	defer tree.Start(datadir.FormatService(s.Dirs(), state.Hub(), exit))()

	// The node tree.
	endStartup()
	node, err := nodehost.Open(running, nodehost.Config{
		Settings: s, Agent: a, Cluster: cluster, Credentials: keys, Replica: state, Runtime: containers, API: apiServer,
		Disks: disks, ListenDNS: manager.ListenDNS, Exit: exit, Monitor: monitor,
	})
	if err != nil {
		return err
	}
	defer tree.Start(node.Services...)()
	if err := a.StartMachine(node.Deps); err != nil {
		return err
	}
	defer a.StopMachine()

	// Readiness.
	s.Record(log)
	reload := reloader{settings: s, level: level, api: apiServer, node: node, history: state.History, log: log}
	defer tree.Start(reloadService(hangups, reload.run), memoryService())()
	if err := manager.Guard(running); err != nil { // from here on, an agent that crashes is restarted
		return err
	}
	if cluster != nil {
		select {
		case <-cluster.RemovalChecked(): // so that "troupe up" can report a removal
		case <-ctx.Done():
		}
	}
	log.Info("agent is up", "version", build.Version(), "socket", s.Socket)
	if err := manager.Started(statusLine(a)); err != nil {
		return err
	}
	defer tree.Start(emulation.Service(s.Name, s.Dirs(), state.Hub(), exit))()
	if cluster != nil && manager.Systemd != nil {
		defer tree.Start(manager.Systemd.StatusService(func() string { return statusLine(a) }))()
	}

	<-ctx.Done()
	if signaled.Err() == nil { // a component called exit
		return manager.Failed(context.Cause(ctx))
	}
	stopPodsIfRequested(running, a, s, manager, apiServer.DiskService)
	a.Features.Stopping()
	manager.Signaled()
	return nil
}
