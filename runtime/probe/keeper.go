package probe

import (
	"context"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/probetext"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const keeperTimeout = 2 * time.Second

var errKeeperUnresponsive = fmt.Errorf("%w: the probe timed out while troupe-keeper, which collects the container's output, did not respond", container.ErrGone)

// NewWithKeeper is like [New], but a liveness or startup probe that times out has no result if pingKeeper then
// fails. The keeper is the process that collects logs, so an app blocks on its output while the keeper hangs.
func NewWithKeeper(r container.Runtime, pingKeeper func(context.Context) error) *Prober {
	p := New(r)
	p.pingKeeper = &pingKeeper
	return p
}

// blockedByKeeper reports whether a is a timeout that could restart the container, and that a hung keeper explains.
// A hung shim blocks output too, but only the container's restart ends that.
func (p *Prober) blockedByKeeper(ctx context.Context, t pod.Target, spec *corev1.Probe, a pod.Answer) bool {
	canRestart := spec == t.Container.LivenessProbe || spec == t.Container.StartupProbe
	if p.pingKeeper == nil || !canRestart || !timedOut(a) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, keeperTimeout)
	defer cancel()
	return (*p.pingKeeper)(ctx) != nil && !p.refusesGRPC(t, spec)
}

// timedOut reads the result of Kubernetes' probers, which is only text.
func timedOut(a pod.Answer) bool {
	if a.Err != nil || a.Outcome != pod.Failed {
		return false
	}
	grpcTimeout := strings.HasPrefix(a.Output, "timeout: ")
	httpTimeout := strings.Contains(a.Output, "Client.Timeout")
	return grpcTimeout || httpTimeout || probetext.Classify(a.Output) == catalog.ProbeTimedOut
}

// refusesGRPC detects a closed port, which Kubernetes' gRPC prober reports as a timeout.
func (p *Prober) refusesGRPC(t pod.Target, spec *corev1.Probe) bool {
	if spec.GRPC == nil {
		return false
	}
	_, output, _ := p.tcp.Probe(t.Addr, int(spec.GRPC.Port), time.Second) // a failure is reported in output
	return probetext.Classify(output) == catalog.ProbeRefused
}
