package podworker

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
)

// createSandbox checks a pod's host ports first, because the sandbox installs their rules.
func createSandbox(ctx context.Context, c Config, p *corev1.Pod, spec container.SandboxSpec) sandboxCreated {
	if c.CheckPorts != nil {
		if err := c.CheckPorts(p); err != nil {
			return sandboxCreated{err: err}
		}
	}
	s, err := c.Runtime.RunSandbox(ctx, spec)
	return sandboxCreated{s, err}
}
