package reasons

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// activityReader is an [Agent] that records the activity of its pods.
type activityReader interface {
	GetPodActivity(context.Context, *messages.GetPodActivity, ...grpc.CallOption) (*messages.PodActivity, error)
}

// GetPodActivity implements [messages.WhyServer].
func (s *Server) GetPodActivity(ctx context.Context, m *messages.GetPodActivity) (*messages.PodActivity, error) {
	if s.deps.Activity == nil {
		return nil, status.Error(codes.Unimplemented, "this agent does not record the activity of pods")
	}
	return s.deps.Activity(ctx, m)
}

// Activity implements [view.Sources].
func (q *inquiry) Activity(p *corev1.Pod, m *messages.GetPodActivity) (_ *messages.PodActivity, err error) {
	defer func() { q.recordTimeout(view.GapMeasurements, err) }()
	switch node := p.Spec.NodeName; {
	case node == "" || q.ctx.Err() != nil || judge.IsDown(q.view, view.NodeKey(node)):
		return nil, status.Error(codes.Unavailable, "the pod's node cannot be queried")
	case node != q.deps.Node:
		return callAgent(q, node, activityReader.GetPodActivity, m)
	}
	return q.GetPodActivity(q.ctx, m)
}
