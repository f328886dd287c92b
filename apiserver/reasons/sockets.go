package reasons

import (
	"context"
	"errors"
	"net/netip"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// socketLister is an [Agent] that can list the sockets of its containers.
type socketLister interface {
	ListSockets(context.Context, *messages.ListSockets, ...grpc.CallOption) (*messages.SocketList, error)
}

// ListSockets implements [messages.WhyServer].
func (s *Server) ListSockets(ctx context.Context, m *messages.ListSockets) (*messages.SocketList, error) {
	if s.deps.Listeners == nil {
		return nil, status.Error(codes.Unimplemented, "this agent cannot list sockets")
	}
	tcp, udp, err := s.deps.Listeners(ctx, m.Container)
	if err != nil {
		return nil, status.Error(codes.NotFound, err.Error())
	}
	format := func(sockets []netip.AddrPort) (all []string) {
		for _, s := range sockets {
			all = append(all, s.String())
		}
		return all
	}
	return &messages.SocketList{Tcp: format(tcp), Udp: format(udp)}, nil
}

// Sockets implements [view.Sources].
func (q *inquiry) Sockets(p *corev1.Pod) (_ *messages.SocketList, err error) {
	defer func() { q.recordTimeout(view.GapMeasurements, err) }()
	i := slices.IndexFunc(p.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool { return c.State.Running != nil })
	if i < 0 {
		return nil, errors.New("no container is running")
	}
	running := p.Status.ContainerStatuses[i]
	m := &messages.ListSockets{Container: pod.RuntimeID(p.UID, running.Name, running.ContainerID)}
	if p.Spec.NodeName != q.deps.Node {
		return callAgent(q, p.Spec.NodeName, socketLister.ListSockets, m)
	}
	ctx, cancel := context.WithTimeout(q.ctx, agentTimeout)
	defer cancel()
	return q.ListSockets(ctx, m)
}
