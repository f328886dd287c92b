package join

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/meshstate"
	"github.com/troupe-sh/troupe/messages"
)

// This file is the server's side of checking that it can reach a node before it admits the node.
// With a WireGuard mesh, the server waits for a handshake. Otherwise it connects to the agent's two
// ports and expects the greeting, a random string from the join request.

const (
	greetingTimeout  = 4 * time.Second // allows two retransmissions
	handshakeTimeout = 8 * time.Second // allows several endpoints
)

// ServerMesh is a server's WireGuard interface.
type ServerMesh interface {
	// Expect lets the holder of key complete a handshake, and returns this server's announcement.
	Expect(key mesh.Key) (mesh.Announcement, error)
	// AwaitHandshake returns nil once the holder of key has completed a handshake.
	AwaitHandshake(ctx context.Context, key mesh.Key) error
}

// PrepareJoin implements [messages.ClusterServer].
// If the cluster has a mesh, it allows the node's handshake and returns this server's WireGuard parameters
// (its announcement).
func (s *Server) PrepareJoin(ctx context.Context, m *messages.Join) (*messages.JoinPrepared, error) {
	if _, err := tlsState(ctx); err != nil {
		return nil, err
	}
	r, err := parseJoin(m)
	if err != nil {
		return nil, err
	}
	if _, _, _, err := s.authorize(ctx, r); err != nil {
		return nil, s.toStatus("join", r.node.Name, err)
	}
	if on, err := s.usesMesh(r); !on {
		return &messages.JoinPrepared{}, err
	}
	announcement, err := s.config.Mesh.Expect(r.announcement.PublicKey)
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	return &messages.JoinPrepared{Wireguard: announcement.String()}, nil
}

// usesMesh reports whether the cluster has a mesh that the node can enter.
func (s *Server) usesMesh(r joinRequest) (bool, error) {
	topology := meshstate.Read(s.config.Hub.Snapshot())
	_, member := topology.Peer(r.node.Name)
	switch {
	case !topology.Active():
		return false, nil
	case topology.Phase != troupev1.MeshOn || s.config.Mesh == nil:
		return false, status.Errorf(codes.Unavailable, `the WireGuard mesh is in the phase %s: wait until "troupe wireguard status" shows On or Off`, topology.Phase)
	case r.announcement == nil:
		return false, status.Error(codes.FailedPrecondition, "the cluster uses WireGuard, which this node's version does not support: upgrade Troupe on it")
	case len(topology.Peers) >= mesh.MaxNodes && !member:
		return false, status.Errorf(codes.FailedPrecondition, "a cluster with WireGuard can have at most %d nodes: remove one with \"troupe leave\" first", mesh.MaxNodes)
	case slices.ContainsFunc(topology.Peers, func(p mesh.Peer) bool { return p.PublicKey == r.announcement.PublicKey && p.Node != r.node.Name }):
		return false, status.Error(codes.AlreadyExists, "another node has this WireGuard key")
	}
	return true, nil
}

// checkReachable returns why this server cannot reach the node.
func (s *Server) checkReachable(ctx context.Context, r joinRequest) error {
	on, err := s.usesMesh(r)
	switch {
	case err != nil:
		return err
	case on:
		return s.checkHandshake(ctx, r)
	case r.announcement != nil:
		return status.Error(codes.Unavailable, "the WireGuard mesh was just turned off")
	case len(r.greeting) == 0: // an earlier release
		return nil
	}
	agentAddr := r.agentAddr
	var checks errgroup.Group
	for _, port := range []uint16{agentAddr.Port(), agentAddr.Port() + 1} {
		checks.Go(func() error {
			if err := expectGreeting(ctx, netip.AddrPortFrom(agentAddr.Addr(), port), r.greeting); err != nil {
				return status.Errorf(codes.FailedPrecondition, "server %s cannot reach this node at %s, TCP port %d: %v. %s",
					s.config.Store.Identity().Node, agentAddr.Addr(), port, err, reachabilityAdvice(agentAddr, sourceOf(ctx)))
			}
			return nil
		})
	}
	return checks.Wait()
}

func (s *Server) checkHandshake(ctx context.Context, r joinRequest) error {
	announcement, err := s.config.Mesh.Expect(r.announcement.PublicKey)
	if err != nil {
		return status.Error(codes.Unavailable, err.Error())
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	if s.config.Mesh.AwaitHandshake(ctx, r.announcement.PublicKey) != nil {
		return status.Errorf(codes.FailedPrecondition, "server %s has completed no WireGuard handshake with this node within %s. "+
			"Allow UDP port %d to the server, in its firewall and in that of its network or cloud, and the replies to this node. Then join again with the same token",
			s.config.Store.Identity().Node, handshakeTimeout, announcement.Port)
	}
	return nil
}

// expectGreeting connects to the node and reads its greeting. That distinguishes the node from a host that
// has the same address in another private network.
func expectGreeting(ctx context.Context, at netip.AddrPort, greeting []byte) error {
	ctx, cancel := context.WithTimeout(ctx, greetingTimeout)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", at.String())
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno
	}
	if err != nil {
		return fmt.Errorf("no response within %s", greetingTimeout)
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() }) // interrupts the read
	defer stop()
	received := make([]byte, len(greeting))
	if _, err := io.ReadFull(conn, received); err != nil || !bytes.Equal(received, greeting) {
		return errors.New("another host or program accepts the connection")
	}
	return nil
}

// sourceOf returns the address from which a call arrived.
func sourceOf(ctx context.Context) netip.Addr {
	if p, ok := peer.FromContext(ctx); ok && p.Addr != nil {
		at, _ := netip.ParseAddrPort(p.Addr.String())
		return at.Addr().Unmap()
	}
	return netip.Addr{}
}

// reachabilityAdvice suggests how to fix a failed check. source is where the join request came from.
func reachabilityAdvice(agentAddr netip.AddrPort, source netip.Addr) string {
	const again = "join again with the same token"
	if source.IsValid() && source != agentAddr.Addr() {
		return fmt.Sprintf(`The node's connection came from %s. If that is a NAT, run "troupe wireguard on" on a server, and %s. If it is an address of the node, pass it to --advertise`, source, again)
	}
	return fmt.Sprintf("Allow TCP ports %d and %d from the other nodes, in the node's firewall and in that of its network or cloud, and %s", agentAddr.Port(), agentAddr.Port()+1, again)
}

// topology returns the mesh for a node that has just joined.
func (s *Server) topology(ctx context.Context) ([]byte, error) {
	if err := s.config.Verify(ctx); err != nil { // the replica must show the new Node
		return nil, unavailable(err)
	}
	return json.Marshal(meshstate.Read(s.config.Hub.Snapshot()))
}

// unencryptedTrafficWarnings warns if pod traffic reaches this server unencrypted at a public address.
func (s *Server) unencryptedTrafficWarnings() []string {
	var addresses []netip.AddrPort
	if s.config.TokenServers != nil && !meshstate.Read(s.config.Hub.Snapshot()).Active() {
		addresses = s.config.TokenServers()
	}
	if len(addresses) == 0 || !mesh.IsPublic(addresses[0].Addr()) {
		return nil
	}
	return []string{fmt.Sprintf(`this server's address %s is public, and pod traffic between nodes is not encrypted: before nodes join, run "troupe up --detach --wireguard", `+
		`or select a private network with "troupe up --detach --advertise ADDRESS" and create another token`, addresses[0].Addr())}
}
