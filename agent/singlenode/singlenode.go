// Package singlenode is the identity of a node that has no cluster: its own CA, the addresses of
// its TLS API, and the first join token, which turns the node into a server.
package singlenode

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"

	"google.golang.org/grpc"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/credentials"
	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/rights"
	"github.com/troupe-sh/troupe/messages"
)

// Node is a single-node cluster. It serves pods at an address that only this host can reach, and
// clients on loopback. Other hosts reach it only with --advertise or --tls-san.
type Node struct {
	Store *pki.Store
	// Listen has the addresses of the TLS API, by the name of their listener.
	Listen map[string]netip.AddrPort

	settings    *settings.Settings
	exit        lifecycle.Exit
	clientAddrs []netip.AddrPort // for kubeconfigs
	joinServer  *join.Server
}

// PodAPI is where a single node serves the API to its pods: at the address of the cluster DNS.
func PodAPI(s *settings.Settings) netip.AddrPort { return s.WithPort(s.Services.DNS()) }

// Open creates the CA, or opens the one that [datadir.Prepare] has verified. It returns nil if the
// certificates cannot be written: the node then runs its pods without the TLS API.
func Open(ctx context.Context, s *settings.Settings, sealer *seal.Sealer, exit lifecycle.Exit, log *slog.Logger) *Node {
	local := s.WithPort(settings.Loopback)
	n := &Node{settings: s, exit: exit, Listen: map[string]netip.AddrPort{"pods": PodAPI(s), "loopback": local}, clientAddrs: []netip.AddrPort{local}}
	var found settings.Addresses
	if len(s.ExtraSANs()) > 0 {
		var err error
		if found, err = s.FindAddresses(ctx); err != nil {
			log.Warn("only clients on this host can reach the API", "error", err)
		}
	}
	if found.Own.IsValid() && found.Own != settings.Loopback {
		n.Listen["advertised"] = s.WithPort(found.Own)
	}
	// The resulting order is: public address, own address, loopback.
	for _, a := range []netip.Addr{found.Own, found.Public} {
		if a.IsValid() {
			n.clientAddrs = slices.Insert(n.clientAddrs, 0, s.WithPort(a))
		}
	}
	if err := n.openCA(sealer, found.Own); err != nil {
		log.Warn("the TLS API is unavailable, so pods and kubeconfigs cannot reach the API server", "error", err)
		return nil
	}
	return n
}

func (n *Node) openCA(sealer *seal.Sealer, address netip.Addr) (err error) {
	o := n.settings
	c := pki.Cluster{Name: o.Name, Pods: o.Pods, Services: o.Services.Prefix, Domain: o.ClusterDomain, Network: o.Network}
	if n.Store, err = pki.Open(filepath.Join(o.DataDir, datadir.SingleNodeDir), nil); err != nil {
		return err
	}
	n.Store.AddSANs(o.ExtraSANs()...)
	n.Store.AddSANs(PodAPI(o).Addr().String()) // Prometheus scrapes the endpoint of the Service "kubernetes" directly
	if address.IsValid() {
		n.Store.AddSANs(address.String())
	}
	ca, err := n.Store.Found(sealer, c, c.Name) // creates the CA, or loads the existing one
	if err != nil {
		return err
	}
	if n.Store.Cluster() != c || !n.Store.HasSANs() {
		return n.Store.Recertify(ca, c, c.Name)
	}
	return nil
}

// Identify authenticates a TLS connection. Without a client certificate the user is anonymous,
// unless the request has a token.
func (n *Node) Identify(s *tls.ConnectionState) (user.Info, error) {
	identity, err := n.Store.Who(*s)
	if errors.Is(err, pki.ErrNoCertificate) {
		err = nil
	} else if err == nil && !identity.IsMachine() {
		err = n.joinServer.CheckCredential(s.PeerCertificates[0])
	}
	return rights.UserInfo(identity), err
}

// Register adds the gRPC service Cluster. listening reports whether the agent itself has a port.
func (n *Node) Register(r grpc.ServiceRegistrar, a *agent.Agent, listening func(netip.AddrPort) bool) *join.Server {
	n.joinServer = credentials.JoinServer(a, join.Config{Store: n.Store, ClientServers: func() []netip.AddrPort { return n.clientAddrs }})
	messages.RegisterClusterServer(r, clusterService{node: n, agent: a, listening: listening})
	return n.joinServer
}
