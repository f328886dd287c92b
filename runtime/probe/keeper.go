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

var errOutputBlocked = fmt.Errorf("%w: the probe failed while the container's output was waiting for the node's disk", container.ErrGone)

// NewWithKeeper is like [New], but a liveness or startup probe that times out has no result if pingKeeper then
// fails. The keeper is the process that collects logs, so an app blocks on its output while the keeper hangs.
func NewWithKeeper(r container.Runtime, pingKeeper func(context.Context) error) *Prober {
	p := New(r)
	p.pingKeeper = &pingKeeper
	return p
}

// WithOutputCheck returns a Prober whose failed liveness and startup probes have no result if blocked then reports
// that the container waits for the disk to take its output.
func (p *Prober) WithOutputCheck(blocked func(ctx context.Context, id string) bool) *Prober {
	checking := *p
	checking.outputBlocked = &blocked
	return &checking
}

func canRestart(t pod.Target, spec *corev1.Probe) bool {
	return spec == t.Container.LivenessProbe || spec == t.Container.StartupProbe
}

// blockedByDisk reports whether a is a failure that could restart a container whose output is blocked. Any failure
// counts, because a command such as curl reports its own timeout with an exit code.
func (p *Prober) blockedByDisk(ctx context.Context, t pod.Target, spec *corev1.Probe, a pod.Answer) bool {
	if p.outputBlocked == nil || !canRestart(t, spec) || a.Outcome != pod.Failed {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, keeperTimeout)
	defer cancel()
	return (*p.outputBlocked)(ctx, t.ID)
}

// blockedByKeeper reports whether a is a timeout that could restart the container, and that a hung keeper explains.
// A hung shim blocks output too, but only the container's restart ends that.
func (p *Prober) blockedByKeeper(ctx context.Context, t pod.Target, spec *corev1.Probe, a pod.Answer) bool {
	if p.pingKeeper == nil || !canRestart(t, spec) || !timedOut(a) {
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
