package probe

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Config holds the actor's dependencies.
type Config struct {
	Kernel mailbox.Kernel
	Port   Port // executes the probes; an interface, not a network port
}

// Port executes probes. runtime/probe implements it.
type Port interface {
	// Probe runs one attempt, and enforces the probe's timeout. p must be one of the pointers in t.Container,
	// and not a copy, because that identifies the kind of probe.
	Probe(ctx context.Context, t pod.Target, p *corev1.Probe) pod.Answer
}
