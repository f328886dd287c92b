// Package local runs the agent on a real host: it opens containerd, the kernel's tables, the
// data directory and Consul behind the interfaces of package agent.
package local

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"golang.org/x/sync/errgroup"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/guests"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/node/images"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/apiserver/auditlog"
	"github.com/troupe-sh/troupe/apiserver/clusterimages"
	"github.com/troupe-sh/troupe/apiserver/tokens"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/cluster/issuer"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/listener"
	"github.com/troupe-sh/troupe/dns/server"
	"github.com/troupe-sh/troupe/internal/build"
	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/internal/tracing/otlp"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/devices"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/keeper"
	"github.com/troupe-sh/troupe/runtime/layers"
	"github.com/troupe-sh/troupe/runtime/pod"
	"github.com/troupe-sh/troupe/runtime/podresources"
	"github.com/troupe-sh/troupe/runtime/volume"
)

// majorityWait is for the other servers, before this one goes by what it knew.
const majorityWait = 5 * time.Second

// process is the agent of this machine, with all that it has opened.
type process struct {
	settings *Settings
	log      *slog.Logger
	level    *slog.LevelVar
	system   *actor.ActorSystem
	sockets  sockets
	ingress  ingressState
	cluster  *cluster   // nil on a machine that is alone
	alone    *alone     // nil in a cluster
	fell     chan error // why the agent must exit

	logArchive logArchive

	replica atomic.Pointer[journal.Hub]
	raft    *raftlog.Journal // nil on a machine without a whole journal of its own
	history *history.Store   // of the same
	sealer  *seal.Sealer

	disks   *disk.Store
	devices *devices.Plugins
	keeper  *keeper.Client
	runtime interface {
		container.Runtime
		clusterimages.Store
		podresources.CPUs
		io.Closer
	}
	layer layers.Open // of the runtime's images, for other machines
	names *server.Server
	dns   atomic.Pointer[container.DNS] // the machine's own resolvers
	gc    atomic.Pointer[images.GC]
	keys  atomic.Pointer[pod.Keyring] // to registries; nil: none

	clusterImages *clusterimages.Service
	hostPorts     *nft.HostPorts

	tokens   *tokens.Issuer                 // nil on a worker node
	volumes  atomic.Pointer[volume.Volumes] // once the node's actors run
	requests listener.Clients               // in progress on the TLS ports

	listening sync.Map // of netip.AddrPort: where serveClients has a socket

	audit    *auditlog.Log
	spans    *tracing.Recorder
	exporter *otlp.Exporter // nil: traces are sent nowhere

	agent     *agent.Agent // once there is a replica
	api       *apiserver.Server
	clients   *http.Server // at the unix socket
	returning bool         // the agent is started again: clients find the socket where it is, and wait
	service   *Systemd     // nil: the agent is no service
}

// Run is the agent's life; it ends in order when ctx does. At each hangup the
// settings are read again.
func Run(ctx context.Context, s *Settings, service *Systemd, hangups <-chan os.Signal) (err error) {
	level := &slog.LevelVar{}
	level.Set(s.Level)
	log := logger(s, level)
	if err := s.Dirs().Own(); err != nil {
		return err
	}
	for _, dir := range []string{s.DataDir, s.RunDir} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
	}
	unlock, err := s.Dirs().Lock()
	if err != nil {
		return err
	}
	defer unlock()
	switch {
	case s.Recover:
		return recoverJournal(s, log)
	case s.Restore.File != "":
		return restoreJournal(s, log, os.Stdout)
	}
	if err := prepareDataDir(s, log); err != nil {
		return err
	}
	if err := s.Unchanged(); err != nil {
		return err
	}
	var held sockets
	if service != nil {
		held = service.held
	} else if held, err = socketsBefore(ctx, s.Dirs()); err != nil {
		return err
	}
	listener, err := held.clients(s.Socket)
	if err != nil {
		return err
	}
	p := &process{service: service, returning: service != nil, settings: s, log: log, level: level, sockets: held, system: supervise.NewSystem(log), audit: auditlog.New(log), hostPorts: nft.NewHostPorts(0), fell: make(chan error, 2)}
	defer func() {
		listener.Close()
		if !p.returning {
			os.Remove(s.Socket)
		}
	}()
	defer p.system.Shutdown()
	defer func() { err = errors.Join(err, p.close()) }()
	return p.live(ctx, listener, hangups)
}

// holder is who starts the agent again.
func (p *process) holder() holder {
	if p.service != nil {
		return p.service
	}
	return p.keeper
}

// live starts all parts of the agent one after another, and returns when it is to end.
func (p *process) live(ctx context.Context, listener *net.UnixListener, hangups <-chan os.Signal) error {
	ctx, armShutdown := p.withHostShutdown(ctx)
	waits := time.AfterFunc(upAtLatest, func() {
		if err := p.service.tell(nil, "READY=1", "STATUS=Waiting for containerd or other nodes"); err != nil {
			p.log.Warn("cannot notify systemd that the agent is waiting", "error", err)
		}
	})
	defer waits.Stop()
	if err := p.open(ctx); err != nil {
		if ctx.Err() != nil && errors.Is(err, context.Canceled) { // stopped while waiting for other nodes
			return nil
		}
		return err
	}
	if err := features.CheckAgent(p.hub(), "the cluster"); err != nil { // before this server can lead
		return RefusedError{err}
	}
	if err := bypassProxy(p.settings); err != nil { // a joining node has just learned the cluster's ranges
		return err
	}
	if err := p.openTraces(ctx); err != nil {
		return err
	}
	stopRenewing := p.renewAddresses(ctx)
	defer stopRenewing()
	p.assemble()
	var end removal
	if p.cluster != nil {
		go keepPriority(ctx, p.log)
		if err := p.cluster.begin(ctx); err != nil {
			return err
		}
		end = p.cluster.watchForRemoval(ctx)
	}
	if p.raft != nil {
		p.lead()
	}
	if err := p.serve(ctx, listener); err != nil {
		return err
	}
	p.followCredentials(ctx)
	if err := p.settle(ctx, end); err != nil || ctx.Err() != nil {
		return err
	}
	if err := p.followFeatures(ctx); err != nil {
		return err
	}
	stopRenewing()
	if err := p.startMachine(ctx); err != nil {
		return err
	}
	armShutdown()
	p.recordSettings()
	p.reloads(ctx, hangups)
	if err := p.holder().Hold(ctx, clientSocket, listener); err != nil {
		return err
	}
	if err := p.guard(ctx); err != nil {
		return err
	}
	if p.cluster != nil {
		<-end.looked // who is told that the agent is up is told of that, too
	}
	forget, err := p.settings.Dirs().WritePID() // "troupe up" waits for it: who is told that the agent is up has a guarded one
	if err != nil {
		return err
	}
	waits.Stop()
	if err := giveBack(); err != nil {
		p.log.Debug("cannot release the memory used during startup", "error", err)
	}
	go releaseMemory(ctx, p.log)
	go p.tidy(ctx)
	p.log.Info("agent is up", "version", build.Version(), "socket", p.settings.Socket)
	if err := p.notifyReady(ctx); err != nil {
		return fmt.Errorf("notify systemd that the agent is ready: %w", err)
	}
	select {
	case <-ctx.Done():
		p.handOverAddresses()
		if p.service != nil { // which knows whether the agent comes back
			p.log.Info("agent is stopping")
			forget()
			return nil
		}
		if p.returning = p.returns(); p.returning {
			p.log.Info("agent is exiting and the keeper will restart it: use \"troupe down\" to stop it")
			return nil
		}
		p.log.Info("agent is stopping")
		forget() // nobody starts it again
		return nil
	case err := <-p.fell:
		p.returning = p.settings.Restart || p.service != nil
		if errors.Is(err, ErrRestart) && p.returns() {
			p.log.Info(err.Error())
			return nil
		}
		return err
	}
}

// open opens what the agent stands on: its part in a cluster, its replica of the
// journal, the keeper and containerd.
func (p *process) open(ctx context.Context) error {
	p.forgetAll() // until there is a replica
	p.openDisks() // first: pods may be paused
	if p.settings.multiNode() {
		if err := p.enter(ctx); err != nil {
			if o := p.settings; o.Join != "" && o.Cluster == "" && !o.isMember() {
				return RefusedError{err} // systemd would restart it without the token, as a single node
			}
			return err
		}
	}
	var opening errgroup.Group
	opening.Go(func() error { return p.openReplica(ctx) })
	opening.Go(func() error { return p.openRuntime(ctx) })
	return opening.Wait()
}

// settle returns when it is known what this machine is to run. Until then the
// replica may be empty, and the node tree would take away what it does not find
// there: rules of services, names.
func (p *process) settle(ctx context.Context, end removal) error {
	p.log.Debug("waiting for the local replica to catch up")
	var unheard <-chan time.Time // of a server that knows what it ran; a new one, without a Node, does not
	if _, enrolled := p.hub().Get(api.Key{Resource: "nodes", Name: p.settings.Name}); enrolled && p.raft != nil && p.raft.Recalled() {
		unheard = time.After(majorityWait)
	}
	select {
	case <-p.settled():
		if p.cluster == nil {
			return nil
		}
		enrolled := make(chan error, 1)
		go func() { enrolled <- p.cluster.enrol(ctx) }() // which may have to wait for a leader
		select {
		case err := <-enrolled:
			return err
		case err := <-p.fell:
			return err
		}
	case <-end.found:
		p.forgetAll()
	case <-unheard:
		if p.cluster != nil && p.cluster.removed(ctx) {
			p.forgetAll()
			return nil
		}
		p.log.Warn("the control plane has no quorum: this node keeps running its last known pods, and no changes are possible")
	case <-ctx.Done():
	case err := <-p.fell:
		return err
	}
	return nil
}

// assemble makes the agent that stands on the replica.
func (p *process) assemble() {
	crew := mailbox.NewCrew()
	c := agent.Config{
		Shared: actors.Shared{
			System: p.system, Node: p.settings.Name, Kernel: crew.Kernel(), Log: p.log,
			Network: actors.Network{Pods: p.settings.Pods, NodeBits: p.settings.NodeCIDRMaskSize, Services: p.settings.Services, Domain: p.settings.ClusterDomain},
		},
		Replica: p.hub, Fell: p.fall, Spans: p.spans, Trees: supervise.Options{Dispatcher: crew},
	}
	if p.raft != nil {
		c.Journal, c.History = p.raft, p.history
	}
	if p.cluster != nil {
		c.Leader, c.Histories = p.cluster.leader, p.cluster.histories
	}
	p.agent = agent.New(c)
	p.clusterImages = p.newClusterImages()
	if p.raft != nil {
		p.agent.Metrics.MustRegister(p.raft)
	}
}

// lead runs the control tree whenever this machine leads.
func (p *process) lead() {
	deps := actors.ControlDeps{Seal: p.sealer.Seal, Patience: p.settings.patience(), API: p.aloneAt(), Guests: guests.All, CA: p.ca, Signer: p.signer(), Admit: p.agent.Admit, Disks: p.disksOf}
	deps.StateBackups = p.settings.stateBackups()
	deps.Issuer = issuer.New(issuer.Options{UserAgent: "troupe/" + build.Version(), ClusterRanges: []netip.Prefix{p.settings.Pods, p.settings.Services.Prefix}})
	deps.Addresses, deps.NoLoadBalancer = p.addressHost(), !p.settings.LoadBalancer
	deps.NodeLeases = true
	if p.cluster != nil {
		deps.Servers, deps.Leadership = raftServers{p.raft}, p.leadership()
	}
	p.agent.Lead(deps)
}

// fall makes the agent exit because a component has failed. The keeper or systemd restarts it.
func (p *process) fall(component string, err error) {
	p.stop(fmt.Errorf("component %q failed: %w", component, err))
}

// stop makes the agent exit with err.
func (p *process) stop(err error) {
	select {
	case p.fell <- err:
	default:
	}
}

// close ends what has begun: clients, the machine's runtime and keeper, the trees, and
// the journal that they stand on.
func (p *process) close() error {
	if p.clients != nil {
		p.clients.Close()
	}
	p.audit.Close()
	if p.disks != nil {
		p.disks.Close()
	}
	if p.runtime != nil {
		p.runtime.Close()
	}
	if p.devices != nil {
		p.devices.Close()
	}
	if p.keeper != nil {
		p.keeper.Close()
	}
	if p.agent != nil {
		p.agent.Stop()
	}
	if p.exporter != nil {
		p.exporter.Close()
	}
	var errs []error
	if p.cluster != nil {
		errs = append(errs, p.cluster.close())
	}
	if p.history != nil {
		errs = append(errs, p.history.Close())
	}
	if p.raft != nil {
		errs = append(errs, p.raft.Close())
	}
	if p.cluster != nil && p.cluster.listener != nil {
		errs = append(errs, p.cluster.listener.Close())
	}
	return errors.Join(errs...)
}
