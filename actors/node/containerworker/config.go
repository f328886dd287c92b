package containerworker

import (
	"context"
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Config holds the actor's dependencies.
type Config struct {
	Kernel  mailbox.Kernel // the source of time, timers and background work
	Log     *slog.Logger
	Runtime container.Runtime
	Disk    Disk
	Hooks   Hooks
	Volumes Volumes
	Images  func() *actor.PID // the images actor
	Machine pod.Machine       // the node's settings that shape its pods
	Backoff time.Duration     // before the second restart; doubles up to 5 minutes. 0: 10 s

	BackoffFloor time.Duration // the lowest cap that a pod can set for its back-off. 0: 1 s
}

// Hooks runs postStart and preStop hooks. runtime/probe implements it.
type Hooks interface {
	Hook(ctx context.Context, t pod.Target, h *corev1.LifecycleHandler) error
}

// Volumes prepares a container's mounts. runtime/volume implements it.
type Volumes interface {
	// Mounts returns the mounts for one start of c. The caller cancels ctx when that start has finished.
	Mounts(ctx context.Context, p *corev1.Pod, c *corev1.Container, in pod.Setting) ([]container.Mount, error)
}

// Disk stores the containers' files. runtime/poddir implements it.
type Disk interface {
	// TerminationMessage returns an exited container's message according to policy, or "" if it cannot be read.
	TerminationMessage(ctx context.Context, c container.Container, policy corev1.TerminationMessagePolicy) string
	// RemoveLog removes an attempt's log with its rotated parts.
	RemoveLog(ctx context.Context, path string) error
	// SaveCheckpoint replaces the checkpoint of a pod's container, unless ctx is cancelled.
	SaveCheckpoint(ctx context.Context, uid types.UID, name string, c pod.ContainerCheckpoint) error
}
