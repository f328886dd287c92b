package nodehost

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/runtime/nodemetrics"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// withMetrics returns d with its runtime, volumes and probes wrapped, so that the node reports kubelet's
// metrics.
func (n *Node) withMetrics(d actors.NodeDeps) actors.NodeDeps {
	m := nodemetrics.New(n.Agent.Metrics, n.Agent.ProbeMetrics, n.nodePods)
	d.Runtime = m.Runtime(d.Runtime)
	d.Volumes = m.Volumes(d.Volumes)
	d.Probes = measuredProbes{d.Probes, m}
	d.Evicted = m.Evicted
	return d
}

type measuredProbes struct {
	actors.Probes
	metrics *nodemetrics.Metrics
}

// Probe implements [actors.Probes].
func (m measuredProbes) Probe(ctx context.Context, t pod.Target, spec *corev1.Probe) pod.Answer {
	start := time.Now()
	answer := m.Probes.Probe(ctx, t, spec)
	m.metrics.Probed(ctx, t, spec, answer, start)
	return answer
}
