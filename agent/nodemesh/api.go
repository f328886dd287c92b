package nodemesh

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/meshstate"
	"github.com/troupe-sh/troupe/messages"
)

// maxConcurrentRequests bounds the concurrent requests to other nodes.
const maxConcurrentRequests = 64

// API implements [messages.MeshServer], the gRPC service behind "troupe wireguard".
type API struct {
	messages.UnimplementedMeshServer
	Mesh *Mesh // nil on a single node
}

// GetMesh implements [messages.MeshServer].
func (a API) GetMesh(ctx context.Context, request *messages.GetMesh) (*messages.MeshStatus, error) {
	if a.Mesh == nil {
		return &messages.MeshStatus{Phase: string(troupev1.MeshOff)}, nil
	}
	c := a.Mesh.cluster.Load()
	if !c.Server {
		return nil, errWorker
	}
	topology := meshstate.Read(c.Hub.Snapshot())
	if !topology.Active() {
		topology.Phase = troupev1.MeshOff
	}
	response := &messages.MeshStatus{Phase: string(topology.Phase), Waiting: blockingNodes(topology)}
	if request.Paths {
		response.Nodes = make([]*messages.MeshNode, len(topology.Peers))
		_ = forEachPeer(topology.Peers, func(i int, p mesh.Peer) error { // a failure is reported in the view's Error field
			response.Nodes[i] = a.Mesh.View(ctx, p.Node)
			return nil
		})
	}
	return response, nil
}

var errCNI = status.Error(codes.FailedPrecondition, "the WireGuard mesh is part of the built-in pod network, and this cluster uses --pod-network cni: use the encryption of the CNI plugin instead")

var errWorker = status.Error(codes.Unimplemented, "this node is not a server: send the request to a server")

func forEachPeer(peers []mesh.Peer, f func(int, mesh.Peer) error) error {
	var calls errgroup.Group
	calls.SetLimit(maxConcurrentRequests)
	for i, p := range peers {
		calls.Go(func() error { return f(i, p) })
	}
	return calls.Wait()
}

// SetMesh implements [messages.MeshServer].
func (a API) SetMesh(ctx context.Context, request *messages.SetMesh) (*messages.MeshStatus, error) {
	switch {
	case a.Mesh == nil && request.Enabled:
		return nil, status.Error(codes.FailedPrecondition, `this node does not accept other nodes yet: run "troupe up --detach --wireguard" on it`)
	case a.Mesh == nil:
	case !a.Mesh.cluster.Load().Server:
		return nil, errWorker
	case request.Enabled && a.Mesh.config.Settings.Network.CNI:
		return nil, errCNI
	default:
		if err := a.Mesh.setEnabled(ctx, request.Enabled); err != nil {
			return nil, err
		}
	}
	return a.GetMesh(ctx, &messages.GetMesh{})
}

// setEnabled moves the mesh to the phase Preparing or Stopping, unless it is already in or heading for the
// requested state. It re-reads the phase after each write, and retries on conflicts.
func (m *Mesh) setEnabled(ctx context.Context, enabled bool) (err error) {
	const tries = 5
	c := m.cluster.Load()
	for range tries {
		if err = c.Verify(ctx); err != nil {
			break
		}
		state := c.Hub.Snapshot()
		phase := meshstate.Phase(state)
		isEnabled := phase == troupev1.MeshPreparing || phase == troupev1.MeshOn
		switch {
		case enabled == isEnabled:
			return nil
		case enabled:
			// turnOnOnce omits this check: no pod may keep the encryption off after a restore or with --wireguard.
			if err = m.checkPortsFree(state); err == nil {
				err = c.turnOn(ctx, state)
			}
		default:
			err = m.turnOff(ctx, state)
		}
		lostRace := apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err)
		if err != nil && !lostRace {
			break
		}
	}
	if _, isStatus := status.FromError(err); !isStatus {
		return status.Errorf(codes.Unavailable, "change the WireGuard mesh: %v", err)
	}
	return err
}

// turnOnOnce turns the mesh on in a cluster that has never had one. It drops transient errors, because the
// caller retries.
func (c *Cluster) turnOnOnce(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if c.Verify(ctx) != nil || meshstate.Phase(c.Hub.Snapshot()) != "" {
		return nil
	}
	if s := status.Convert(c.turnOn(ctx, c.Hub.Snapshot())); s.Code() == codes.FailedPrecondition {
		return fmt.Errorf("--wireguard: %s", s.Message())
	}
	return nil
}

// turnOn records that the cluster requires the WireGuard feature, and starts the phase Preparing.
func (c *Cluster) turnOn(ctx context.Context, state *journal.State) error {
	if nodes := len(meshstate.Peers(state)); nodes > mesh.MaxNodes {
		return status.Errorf(codes.FailedPrecondition, "a cluster with WireGuard can have at most %d nodes, and this one has %d", mesh.MaxNodes, nodes)
	}
	if err := checkNoOtherRestarts(state); err != nil {
		return err
	}
	changes, err := features.Enable(state, features.WireGuard)
	if err != nil {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	for _, change := range append(changes, meshstate.SetPhase(state, troupev1.MeshPreparing)) {
		if err := c.commit(ctx, change); err != nil {
			return err
		}
	}
	return nil
}
