package builtin

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/gateways"
	"github.com/troupe-sh/troupe/actors/control/ingresses"
	"github.com/troupe-sh/troupe/actors/control/ingressservice"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	nodeingress "github.com/troupe-sh/troupe/actors/node/ingress"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/apiserver/reasons/rules"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/ingress"
	"github.com/troupe-sh/troupe/netproxy/ingress/peers"
	proxyprocess "github.com/troupe-sh/troupe/netproxy/ingress/process"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// portReclaim is how long a port that a host process has used must stay free before the ingress takes it.
const portReclaim = 10 * time.Second

// Ingress declares the built-in ingress with Gateway API.
// Controllers on the leader maintain the objects' status, and an actor on each node configures that node's
// proxy process.
func Ingress(node nodeingress.Deps) agent.Feature {
	return agent.Feature{
		Gates:           []features.Feature{features.Ingress, features.GatewayAPI},
		Admission:       func(hub *journal.Hub) apiserver.Admission { return ingressAdmission(hub, node) },
		Feed:            ingressindex.FeedSelector(),
		Rules:           rules.Ingress(),
		NodeAnnotations: []string{ingressapi.NodeAnnotation},
		Control: func(d actors.ControlDeps) []supervise.Node {
			hub, reconciler := d.Journal.Hub(), d.Reconciler()
			controller := ingresses.NewController(hub)
			return []supervise.Node{
				d.Family(ingressapi.Ingresses, "publishes its addresses and reports conflicts", ingresses.Also(), controller.Route, func(key api.Key) actor.Producer {
					return reconcile.New(reconciler, controller.Decider(key))
				}),
				supervise.Leaf("ingressservice", "maintains the troupe-ingress Service, which also reserves the ingress's ports", reconcile.New(reconciler, ingressservice.New(hub, d.Options), ingressservice.Resources...)),
				supervise.Leaf("gateways", "translates Gateways and their routes for the nodes, and maintains their status", reconcile.New(reconciler, gateways.New(hub), gateways.Resources...)),
			}
		},
		Node: func(d *actors.NodeDeps) []supervise.Node {
			c := nodeingress.Config{Kernel: d.Kernel, Log: d.Log, Node: d.Node, Registry: d.Registry, Deps: node}
			c.Hub = d.Hub
			c.Network = ingress.PodNetwork{Mapping: d.Mapping(), CNI: d.CNI}
			if d.DualStack() {
				c.Settings.ClusterRanges = []netip.Prefix{d.Pods6, d.Services6}
			}
			d.Hooks.Drain = d.PID(actors.IngressPath)
			d.Hooks.CheckPorts = append(d.Hooks.CheckPorts, c.CheckPorts)
			return []supervise.Node{supervise.Leaf("ingress", "runs the proxy that serves Ingresses", nodeingress.New(c))}
		},
	}
}

func (h Host) ingressProxy() *proxyprocess.Proxy {
	return proxyprocess.New(proxyprocess.Config{
		Log: h.Agent.Log, RunDir: h.Settings.RunDir, DataDir: h.Settings.DataDir, Reclaim: portReclaim,
		Program: func() (string, error) { return settings.Program("troupe-ingress") },
	})
}

// ingress completes [Ingress] with the real proxy, and with the calls by which nodes read each other's
// traffic statistics and drain a terminating pod from each other's proxies.
func (h Host) ingress(proxy *proxyprocess.Proxy) agent.Feature {
	a := h.Agent
	config := h.Settings.Ingress
	peerClient := peers.Client(h.Peers.Transport)
	balancers, _ := ingress.ParseRanges(config.ProxyProtocolFrom) // the configuration has been validated
	proxies, proxyServices := ingress.ParseTrustedProxies(config.TrustedProxies)
	var hostAddresses func() ([]netip.Addr, error)
	if h.Settings.Network.CNI {
		hostAddresses = func() ([]netip.Addr, error) { return addressesIn(h.Settings.Pods, h.Settings.Network.Pods6) }
	}
	f := Ingress(nodeingress.Deps{
		Proxy: proxy, Peers: peerClient, Disabled: !config.Enabled, TrustedServices: proxyServices, HostAddresses: hostAddresses,
		Settings: table.Settings{
			MaxConnections: config.MaxConnections, MaxClientConnections: config.MaxClientConnections, ProxyProtocolFrom: balancers, TrustedProxies: proxies, AccessLog: config.AccessLog,
		},
	})
	if h.Monitor != nil {
		f.Services = append(f.Services, lifecycle.Liveness("ingress", h.Monitor, proxy.Processes))
	}
	f.Observer = rules.RouteObserver(proxy.Findings)
	local := peers.Local{Stats: proxy.Stats, Drain: func(m ingress.Drain) ingress.Drained {
		reply, _ := a.Ask(a.System.NewLocalPID(actors.IngressPath), m, 3*ingress.DrainAttempt) // without a reply, the pod is not drained
		drained, _ := reply.(ingress.Drained)
		return drained
	}}
	f.ServePeers = func(next http.Handler) http.Handler { return peers.Serve(next, h.Peers.Sender, local) }
	a.Metrics.MustRegister(proxy)
	a.RouteStats = func(ctx context.Context, node, namespace, name string) ([]table.RouteStats, error) {
		if node == a.Node {
			return local.RouteStats(ctx, namespace, name)
		}
		return peerClient.RouteStats(ctx, node, namespace, name)
	}
	return f
}

// maxHostAddresses bounds the Node's annotation.
const maxHostAddresses = 16

// addressesIn returns the host's lowest addresses in the ranges, sorted.
func addressesIn(ranges ...netip.Prefix) (found []netip.Addr, _ error) {
	all, err := net.InterfaceAddrs()
	for _, a := range all {
		p, _ := netip.ParsePrefix(a.String()) // an invalid address is in no range
		if slices.ContainsFunc(ranges, func(r netip.Prefix) bool { return r.Contains(p.Addr()) }) {
			found = append(found, p.Addr())
		}
	}
	slices.SortFunc(found, netip.Addr.Compare)
	found = slices.Compact(found)
	return found[:min(len(found), maxHostAddresses)], err
}
