package nodemesh

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/listener"
	"github.com/troupe-sh/troupe/cluster/meshstate"
)

// checkTimeout is how long a node can take to dial all other nodes outside the mesh.
const checkTimeout = 20 * time.Second

// turnOff begins to stop the mesh, unless that would cut a node off.
func (m *Mesh) turnOff(ctx context.Context, state *journal.State) error {
	if t := meshstate.Read(state); t.Phase == troupev1.MeshOn {
		if err := checkNoOtherRestarts(state); err != nil {
			return err
		}
		if err := forEachPeer(t.Peers, func(_ int, p mesh.Peer) error { return m.checkOn(ctx, p.Node) }); err != nil {
			return status.Errorf(codes.FailedPrecondition, "%v, so the cluster needs WireGuard: correct that or remove the node, and try again", err)
		}
		if err := checkNoOtherRestarts(m.cluster.Load().Hub.Snapshot()); err != nil { // one may have begun during the checks
			return err
		}
	}
	return m.cluster.Load().commit(ctx, meshstate.SetPhase(state, troupev1.MeshStopping))
}

// checkOn runs checkWithoutMesh on a node. Each must check, because NAT blocks only one direction.
func (m *Mesh) checkOn(ctx context.Context, node string) error {
	if node == m.node {
		return m.checkWithoutMesh(ctx)
	}
	failure, err := m.getFrom(ctx, node, checkRoute, checkTimeout)
	switch {
	case err != nil:
		return fmt.Errorf("node %s does not respond", node)
	case len(failure) > 0:
		return errors.New(string(failure))
	}
	return nil
}

// checkWithoutMesh returns an error if this node cannot reach another one at its host's address.
func (m *Mesh) checkWithoutMesh(ctx context.Context) error {
	return forEachPeer(m.Topology().Peers, func(_ int, p mesh.Peer) error {
		if len(p.API) == 0 {
			return fmt.Errorf("node %s has not published its address", p.Node)
		}
		// The last API address is the host's own; a public one comes before it.
		if hostAddress := p.API[len(p.API)-1]; p.Node != m.node && m.dialNode(ctx, p.Node, hostAddress) != nil {
			return fmt.Errorf("node %s cannot reach node %s at its own address %s", m.node, p.Node, hostAddress)
		}
		return nil
	})
}

// dialNode checks that the named node, and no other host, has a TLS port at an address.
func (m *Mesh) dialNode(ctx context.Context, node string, at netip.AddrPort) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	dialer := tls.Dialer{Config: listener.ToMachine(m.cluster.Load().Store, node, "http/1.1")}
	conn, err := dialer.DialContext(ctx, "tcp", at.String())
	if err != nil {
		return err
	}
	return conn.Close()
}
