package singlenode

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/credentials"
	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/singlenode/internal/uplinks"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/host"
)

// clusterService is the part of the service Cluster that a single node has: credentials, the CA,
// and the first join token.
type clusterService struct {
	messages.UnimplementedClusterServer
	node      *Node
	agent     *agent.Agent
	listening func(netip.AddrPort) bool // reports whether the agent itself has a port open
}

// CreateCredential implements [messages.ClusterServer].
func (s clusterService) CreateCredential(ctx context.Context, m *messages.CreateCredential) (*messages.CredentialCreated, error) {
	return s.node.joinServer.CreateCredential(ctx, m)
}

// ListTokens implements [messages.ClusterServer].
func (s clusterService) ListTokens(ctx context.Context, m *messages.ListTokens) (*messages.TokenList, error) {
	return s.node.joinServer.ListTokens(ctx, m)
}

// ListCredentials implements [messages.ClusterServer].
func (s clusterService) ListCredentials(ctx context.Context, m *messages.ListCredentials) (*messages.CredentialList, error) {
	return s.node.joinServer.ListCredentials(ctx, m)
}

// RevokeCredentials implements [messages.ClusterServer].
func (s clusterService) RevokeCredentials(ctx context.Context, m *messages.RevokeCredentials) (*messages.CredentialList, error) {
	return s.node.joinServer.RevokeCredentials(ctx, m)
}

// GetCAStatus implements [messages.ClusterServer].
func (s clusterService) GetCAStatus(ctx context.Context, m *messages.GetCAStatus) (*messages.CAStatus, error) {
	return s.node.joinServer.GetCAStatus(ctx, m)
}

// RotateCA implements [messages.ClusterServer].
func (s clusterService) RotateCA(ctx context.Context, m *messages.RotateCA) (*messages.CAStatus, error) {
	return s.node.joinServer.RotateCA(ctx, m)
}

// FinishCARotation implements [messages.ClusterServer].
func (s clusterService) FinishCARotation(ctx context.Context, m *messages.FinishCARotation) (*messages.CAStatus, error) {
	return s.node.joinServer.FinishCARotation(ctx, m)
}

// A single node becomes the first server of a multi-node cluster in two steps. Its first
// join token marks the directory of its CA and restarts the agent. The next agent renames
// that directory, so the CA, the node's key and everything that they signed stay valid.

// responseTime lets the response with the token reach its client before the agent exits.
const responseTime = 250 * time.Millisecond

// CreateToken implements [messages.ClusterServer].
func (s clusterService) CreateToken(ctx context.Context, m *messages.CreateToken) (*messages.TokenCreated, error) {
	at, err := s.checkPromotion(ctx)
	if err != nil {
		return nil, status.Errorf(codes.FailedPrecondition, "node %s cannot accept other nodes: %v", s.node.settings.Name, err)
	}
	tokens := credentials.JoinServer(s.agent, join.Config{Store: s.node.Store, TokenServers: func() []netip.AddrPort { return []netip.AddrPort{at} }})
	created, err := tokens.CreateToken(ctx, m)
	if err != nil {
		return nil, err
	}
	if err := atomicfile.WriteSync(filepath.Join(s.node.settings.DataDir, datadir.SingleNodeDir, datadir.FounderFile), nil, 0o600); err != nil {
		return nil, status.Errorf(codes.Internal, "node %s cannot accept other nodes: %v", s.node.settings.Name, err)
	}
	if !s.node.settings.Address.IsValid() {
		local, _ := host.Addresses() // they are needed only for the warning
		created.Warnings = append(created.Warnings, uplinks.Warnings(at.Addr(), local)...)
	}
	time.AfterFunc(responseTime, func() { s.node.exit(lifecycle.ErrRestart) })
	return created, nil
}

// checkPromotion returns the address for other nodes, or the reason why the agent would not
// start as a server.
func (s clusterService) checkPromotion(ctx context.Context) (netip.AddrPort, error) {
	addresses, err := s.node.settings.FindAddresses(ctx)
	const listenedBefore = false // the node has never been a server
	err = cmp.Or(err, addresses.CheckNAT(listenedBefore))
	if err != nil {
		return netip.AddrPort{}, err
	}
	at := s.node.settings.WithPort(addresses.Own)
	// A server needs two ports: the TLS port, and the next one for actor messages.
	for _, port := range []netip.AddrPort{at, netip.AddrPortFrom(at.Addr(), at.Port()+1)} {
		if s.listening(port) {
			continue
		}
		l, err := net.Listen("tcp", port.String())
		if err != nil {
			return at, fmt.Errorf("%w: free the port, or choose another with \"troupe up --detach --port PORT\" or another address with --advertise", err)
		}
		l.Close()
	}
	return at, nil
}
