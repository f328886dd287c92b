package agentapi

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// GetUsage implements [messages.AgentServer].
func (s *Server) GetUsage(ctx context.Context, _ *messages.GetUsage) (*messages.MachineUsage, error) {
	u, err := s.deps.Usage(ctx)
	if err != nil {
		return nil, status.Errorf(codes.Unavailable, "the node's resource usage is unavailable: %v; try again", err)
	}
	return EncodeUsage(u), nil
}

// EncodeUsage converts u to its wire format.
func EncodeUsage(u *pod.Usage) *messages.MachineUsage {
	m := &messages.MachineUsage{Machine: encodeRates(u.Node)}
	for uid, p := range u.Pods {
		podUsage := &messages.PodUsage{Uid: string(uid), Time: timestamppb.New(p.At), Window: durationpb.New(p.Window)}
		for _, c := range p.Containers {
			podUsage.Containers = append(podUsage.Containers, &messages.ContainerUsage{Name: c.Name, Rates: encodeRates(c.Rates)})
		}
		m.Pods = append(m.Pods, podUsage)
	}
	slices.SortFunc(m.Pods, func(a, b *messages.PodUsage) int { return cmp.Compare(a.Uid, b.Uid) })
	return m
}

func encodeRates(r pod.Rates) *messages.Rates {
	return &messages.Rates{Nanocores: r.CPU, Memory: r.Memory, Time: timestamppb.New(r.At), Window: durationpb.New(r.Window)}
}

// DecodeUsage is the inverse of [EncodeUsage].
func DecodeUsage(m *messages.MachineUsage) *pod.Usage {
	u := &pod.Usage{Node: decodeRates(m.GetMachine()), Pods: map[types.UID]pod.PodUsage{}}
	for _, p := range m.GetPods() {
		podUsage := pod.PodUsage{At: p.GetTime().AsTime(), Window: p.GetWindow().AsDuration()}
		for _, c := range p.GetContainers() {
			podUsage.Containers = append(podUsage.Containers, pod.ContainerUsage{Name: c.GetName(), Rates: decodeRates(c.GetRates())})
		}
		u.Pods[types.UID(p.GetUid())] = podUsage
	}
	return u
}

func decodeRates(r *messages.Rates) pod.Rates {
	return pod.Rates{CPU: r.GetNanocores(), Memory: r.GetMemory(), At: r.GetTime().AsTime(), Window: r.GetWindow().AsDuration()}
}
