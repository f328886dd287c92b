package agentapi

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/messages"
)

// GetUsagePast implements [messages.UsagesServer]. It returns the recent CPU and memory samples of a pod, or of
// the node if no UID is given.
func (s *Server) GetUsagePast(ctx context.Context, m *messages.GetUsagePast) (*messages.UsagePast, error) {
	p, err := s.deps.UsagePast(ctx, types.UID(m.PodUid))
	if err != nil {
		return nil, status.Errorf(codes.Unavailable, "usage history is unavailable: %v; try again", err)
	}
	out := &messages.UsagePast{}
	for _, p := range p.Points {
		out.Times = append(out.Times, p.At.Unix())
		out.Nanocores = append(out.Nanocores, p.CPU)
		out.Memory = append(out.Memory, p.Memory)
	}
	for _, g := range p.Growing {
		out.Growing = append(out.Growing, &messages.PodGrowth{PodUid: string(g.Pod), Bytes: g.By, Over: durationpb.New(g.Over), Steady: g.Steady})
	}
	return out, nil
}

// ListConnections implements [messages.UsagesServer]. It returns this node's count of new connections to each
// Service, with the period of the count.
func (s *Server) ListConnections(ctx context.Context, m *messages.ListConnections) (*messages.ConnectionsList, error) {
	all, err := s.deps.Connections(ctx, m.Services)
	if err != nil {
		return nil, status.Errorf(codes.Unavailable, "connection counts are unavailable: %v; try again", err)
	}
	l := &messages.ConnectionsList{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		l.Services = append(l.Services, &messages.Connections{Service: name, Opened: all[name].Opened, Over: durationpb.New(all[name].Over)})
	}
	return l, nil
}
