package probe

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/probetext"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	// keeperTimeout is short, because a keeper that resumes during the ping hides that it has blocked the container.
	keeperTimeout = 500 * time.Millisecond
	// keeperRecovery is how long a failed ping also excuses later probes, which may have begun during the hang.
	keeperRecovery = 15 * time.Second
)

// outputCheck asks the keeper whether a container is blocked on its output.
type outputCheck struct {
	ping     func(ctx context.Context, id string) (blocked bool, err error)
	failedAt atomic.Pointer[time.Time] // of the last failed ping
}

// blockage returns why the container may be blocked, or nil.
func (c *outputCheck) blockage(ctx context.Context, id string) error {
	limited, cancel := context.WithTimeout(ctx, keeperTimeout)
	defer cancel()
	blocked, err := c.ping(limited, id)
	if err != nil && ctx.Err() == nil {
		c.failedAt.Store(new(time.Now()))
	}
	switch failedAt := c.failedAt.Load(); {
	case blocked:
		return diskStallError{}
	case err != nil, failedAt != nil && time.Since(*failedAt) < keeperRecovery:
		return errKeeperUnresponsive
	}
	return nil
}

var errKeeperUnresponsive = fmt.Errorf("%w: the probe failed while troupe-keeper, which collects the container's output, did not respond", container.ErrGone)

// diskStallError is a [container.ErrGone], so that the probe has no result, but does not blame the runtime.
type diskStallError struct{}

func (diskStallError) Error() string { return "the container's output is waiting for the node's disk" }

func (diskStallError) Unwrap() error { return container.ErrGone }

// DiskStalled identifies the cause for "troupe why".
func (diskStallError) DiskStalled() {}

// NewWithKeeper is like [NewWithOutputCheck], but detects only a keeper that hangs.
func NewWithKeeper(r container.Runtime, pingKeeper func(context.Context) error) *Prober {
	return NewWithOutputCheck(r, func(ctx context.Context, _ string) (bool, error) { return false, pingKeeper(ctx) })
}

// NewWithOutputCheck is like [New], but probes do not restart a container that may be blocked on its output.
// pingKeeper asks the keeper, the process that collects logs, whether the container waits for the disk. It fails if
// the keeper hangs.
func NewWithOutputCheck(r container.Runtime, pingKeeper func(ctx context.Context, id string) (blocked bool, err error)) *Prober {
	p := New(r)
	p.output = &outputCheck{ping: pingKeeper}
	return p
}

// checkOutput returns an error if a is a failure that could restart the container, and that blocked output explains.
// A hung shim blocks output too, but only the container's restart ends that.
func (p *Prober) checkOutput(ctx context.Context, t pod.Target, spec *corev1.Probe, a pod.Answer) error {
	canRestart := spec == t.Container.LivenessProbe || spec == t.Container.StartupProbe
	// A command such as curl reports its own timeout with an exit code.
	mayBeTimeout := timedOut(a) || spec.Exec != nil && a.Outcome == pod.Failed
	if p.output == nil || !canRestart || !mayBeTimeout {
		return nil
	}
	if err := p.output.blockage(ctx, t.ID); err != nil && !p.refusesGRPC(t, spec) {
		return err
	}
	return nil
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
