package local

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	goruntime "runtime"
	"sync"
	"time"

	"golang.org/x/net/netutil"
	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/version"

	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/apiserver/agentapi"
	"github.com/troupe-sh/troupe/apiserver/dashboard"
	"github.com/troupe-sh/troupe/apiserver/members"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/cluster/rights"
	"github.com/troupe-sh/troupe/internal/build"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/pod"
	"github.com/troupe-sh/troupe/runtime/poddir"
	"github.com/troupe-sh/troupe/runtime/stream"
)

// maxClients are the connections at once; who comes later waits. Each takes a
// file of the process, which journal and containers need as well.
const maxClients = 4000

// serve answers clients.
func (p *process) serve(ctx context.Context, listener net.Listener) error {
	var streams apiserver.Streams = stream.New(stream.Config{Runtime: p.runtime, LogDir: poddir.LogDir(p.settings.DataDir), Drain: p.keeper.Drain, Attach: p.keeper.Attach, Log: p.log})
	if err := p.audit.Set(p.settings.audit()); err != nil {
		return err
	}
	config := apiserver.Config{
		Audit:   p.audit,
		Usage:   p.usages,
		Version: version.Info{Major: "1", Minor: "36", GitVersion: build.Served(), Platform: "linux"},
	}
	own := agentapi.Deps{
		Version: &messages.Version{Troupe: build.Version(), Kubernetes: build.Kubernetes(), Go: goruntime.Version(), Node: p.settings.Name},
		Runtime: p.runtime,
		Catalog: p.clusterImages,
		Level:   p.level,
	}
	if p.cluster != nil {
		streams, config.Identify, config.MayGet = p.cluster.streams(streams), p.cluster.identify, p.cluster.mayGet
		own.Relay = p.cluster.relay()
		if !p.cluster.server() { // the socket carries an administrator's rights on servers alone
			config.Local = rights.UserInfo(p.cluster.store.Identity())
		}
	}
	if p.alone != nil {
		p.alone.service = p.joinServer(join.Config{Store: p.alone.store, ClientServers: func() []netip.AddrPort { return p.withFloatingAPI(p.alone.clients) }})
		config.Identify = p.alone.identify
	}
	config.Streams, config.ExternalIPs.Deny = streams, p.settings.DenyExternalIPs
	config.DeletedPods.Logs = p.deletedLogs()
	var err error
	if p.tokens, err = p.issuer(); err != nil {
		return err
	}
	config.Tokens = p.tokens
	if signer := p.signer(); signer != nil {
		config.FrontProxy = func() ([]byte, error) { return signer().FrontProxyClient(time.Now()) }
	}
	withDownloads := p.offerPrograms(&config)
	p.agent.Dashboard = dashboard.Handler
	p.agent.RouteStats = p.routeStats
	p.agent.Listeners = p.containerListeners
	served, err := p.agent.API(config, own)
	if err != nil {
		return err
	}
	p.api = served.REST
	p.apply()
	if err := p.api.SetOIDC(p.settings.OIDC); err != nil {
		return err
	}
	messages.RegisterImagesServer(served.GRPC, p.clusterImages)
	disks := p.diskService(ctx)
	messages.RegisterDisksServer(served.GRPC, disks)
	switch {
	case p.cluster == nil:
		messages.RegisterMembersServer(served.GRPC, members.New(p.members()))
		if p.alone != nil {
			messages.RegisterClusterServer(served.GRPC, certifier{join: p.alone.service, process: p})
		}
	case p.cluster.server():
		p.cluster.services(served.GRPC)
	default:
		messages.RegisterClusterServer(served.GRPC, passing{c: p.cluster})
	}
	p.clients = served.Server()
	if p.alone != nil {
		p.serveAlone(ctx, served.Server)
	}
	if p.cluster != nil && p.cluster.server() {
		go p.serveClients(ctx, p.settings.withPort(loopbackAddr), served.Server)
		go p.serveFloatingAPI(ctx, p.cluster.renewer(), served.Server)
	}
	if p.cluster != nil {
		others := served.Server()
		others.Handler = disks.Before(withDownloads(others.Handler), p.cluster.sender)
		others.Handler = p.clusterImages.Serve(others.Handler, p.cluster.sender, p.layer)
		others.Handler = p.serveIngressPeers(others.Handler)
		others.Handler = p.withKubeletService(others.Handler)
		others.Handler = p.cluster.serveIdentity(others.Handler)
		go func() {
			if err := p.cluster.listener.Serve(others); err != nil {
				p.fall("TLS listener", err)
			}
		}()
	}
	go func() {
		if err := p.clients.Serve(netutil.LimitListener(listener, maxClients)); !errors.Is(err, http.ErrServerClosed) {
			p.fall("API server", err)
		}
	}()
	return nil
}

// usages asks the nodes that are named, some at a time. One that does not say what
// it uses is left out; when none does, that is an error.
func (p *process) usages(ctx context.Context, nodes []string) (map[string]*pod.Usage, error) {
	const atOnce = 32
	all := map[string]*pod.Usage{}
	var mu sync.Mutex
	var asking errgroup.Group
	asking.SetLimit(atOnce)
	for _, node := range nodes {
		asking.Go(func() (err error) {
			var u *pod.Usage
			switch {
			case node == p.settings.Name:
				u, err = p.agent.Usage(ctx)
			case p.cluster != nil:
				u, err = p.cluster.usage(ctx, node)
			default:
				return nil // a node that nobody is
			}
			if err == nil {
				mu.Lock()
				defer mu.Unlock()
				all[node] = u
			}
			return err
		})
	}
	if err := asking.Wait(); err != nil && len(all) == 0 {
		return nil, err
	}
	return all, nil
}
