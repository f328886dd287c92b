package nodehost

import (
	"context"
	"net"
	"net/netip"
	"reflect"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/poddns"
	"github.com/troupe-sh/troupe/dns/custom"
	"github.com/troupe-sh/troupe/dns/server"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/host"
)

// resolvConfInterval is the time between two reads of the node's resolv.conf.
const resolvConfInterval = 5 * time.Second

// openDNS creates the DNS server. The Service rules translate port 53 to at.
func (n *Node) openDNS(at netip.AddrPort) error {
	current, err := host.DNS(n.Settings.ResolvConf)
	n.resolvConf.Store(&current)
	n.dns = server.New(server.Config{Addr: at, Upstreams: n.upstreams, Clients: n.Settings.Pods, Log: n.Agent.Log, Listen: n.ListenDNS, PodAt: n.podAt})
	return err
}

// connectPodsToDNS returns the runtime, wrapped so that the DNS server knows its clients.
func (n *Node) connectPodsToDNS(runtime container.Runtime, clusterDNS netip.Addr) (_ container.Runtime, err error) {
	n.dnsClients, err = poddns.Wrap(runtime, poddns.Config{
		RunDir: n.Settings.RunDir, DataDir: n.Settings.DataDir, ClusterDNS: clusterDNS, Pod: n.findPod, Log: n.Agent.Log,
	})
	return n.dnsClients, err
}

func (n *Node) podAt(address netip.Addr) *corev1.Pod { return n.dnsClients.PodAt(address) }

func (n *Node) upstreams() (addrs []string) {
	for _, ip := range n.resolvConf.Load().Servers {
		addrs = append(addrs, net.JoinHostPort(ip, "53"))
	}
	return addrs
}

// ReloadResolvers reads the node's resolv.conf and empties the DNS cache.
func (n *Node) ReloadResolvers() {
	if read, err := host.DNS(n.Settings.ResolvConf); err != nil {
		n.Agent.Log.Error("resolvers not reloaded", "error", err)
	} else {
		n.setResolvers(read)
	}
}

func (n *Node) setResolvers(c container.DNS) {
	n.resolvConf.Store(&c)
	n.dns.Forget()
	n.Agent.Log.Info("resolvers reloaded", "servers", strings.Join(c.Servers, " "))
	n.warnOfCoveredSearchDomain()
}

// customizeDNS applies the custom records and upstream resolvers.
func (n *Node) customizeDNS(records custom.Records, upstreams custom.Upstreams) {
	n.dns.Customize(records, upstreams)
	n.warnOfCoveredSearchDomain()
}

func (n *Node) warnOfCoveredSearchDomain() {
	if domain, found := n.dns.Records().CoveredSearchDomain(n.resolvConf.Load().Searches); found {
		n.Agent.Log.Warn("a wildcard DNS record covers a search domain, so pods resolve most outside names to it; set --resolv-conf to a file without that domain", "domain", domain)
	}
}

// followResolvConf applies changes of the node's resolv.conf until ctx ends. It polls, because
// the file is often a symbolic link or a mount, and programs replace it in many ways.
func (n *Node) followResolvConf(ctx context.Context) {
	failing := false
	previous := *n.resolvConf.Load()
	for lifecycle.Sleep(ctx, resolvConfInterval) {
		read, err := host.DNS(n.Settings.ResolvConf)
		if err != nil {
			if !failing {
				n.Agent.Log.Warn("resolvers not reloaded", "error", err)
			}
			failing = true
			continue
		}
		failing = false
		if replacesResolvers(*n.resolvConf.Load(), previous, read) {
			n.setResolvers(read)
		}
		previous = read
	}
}

// replacesResolvers reports whether read should replace current. A file without nameservers may
// be half written, so it counts only if the previous read found none either.
func replacesResolvers(current, previous, read container.DNS) bool {
	return !reflect.DeepEqual(current, read) && (len(read.Servers) > 0 || len(previous.Servers) == 0)
}
