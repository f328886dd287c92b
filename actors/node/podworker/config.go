package podworker

import (
	"context"
	"log/slog"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Config holds a pod worker's dependencies.
type Config struct {
	Kernel    mailbox.Kernel // provides the clock, timers and background calls
	Log       *slog.Logger
	Runtime   container.Runtime
	Disk      Disk
	KeepFiles pod.KeepFiles
	Devices   Devices           // used only for pods with ResourceClaims
	Volumes   func() *actor.PID // the actor that mounts volumes
	Proxy     func() *actor.PID // the actor that writes Service rules
	Ingress   func() *actor.PID // the actor that drains ingress requests; may be nil
	Policies  func() *actor.PID // the actor that enforces NetworkPolicies
	Container actor.Producer    // containerworker.New(…)
	Probe     actor.Producer    // probe.New(…)
	Machine   pod.Machine       // facts about this node
	// CheckPorts each return an error while a pod must not have its host ports.
	CheckPorts []func(*corev1.Pod) error
}

// Devices calls the DRA drivers of this node. runtime/volume/external implements it. Both methods are idempotent.
type Devices interface {
	// PrepareDevices prepares the pod's ResourceClaims, and returns the CDI device names by container.
	PrepareDevices(context.Context, *corev1.Pod) (map[string][]string, error)
	// UnprepareDevices undoes PrepareDevices, also one that has failed.
	UnprepareDevices(context.Context, *corev1.Pod) error
}

// Disk stores a pod's local files. runtime/poddir implements it.
type Disk interface {
	// SaveEnding checkpoints the progress of a pod's termination. The remaining grace period keeps running on
	// the host's monotonic clock.
	SaveEnding(ctx context.Context, uid types.UID, end pod.Ending) error
	// Ending returns the checkpoint with the grace period left now. ok is false if none was saved since boot.
	Ending(ctx context.Context, uid types.UID) (end pod.Ending, ok bool, err error)
	// Checkpoint returns what a container's worker has saved since boot, or zero.
	Checkpoint(ctx context.Context, uid types.UID, name string) (pod.ContainerCheckpoint, error)
	// Remove removes the pod's checkpoints and logs.
	Remove(ctx context.Context, uid types.UID) error
}
