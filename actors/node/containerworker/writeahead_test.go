package containerworker

import (
	"context"
	"log/slog"
	"slices"
	"syscall"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

type hungDisk struct{ Disk }

func (hungDisk) SaveCheckpoint(ctx context.Context, _ types.UID, _ string, _ pod.ContainerCheckpoint) error {
	<-ctx.Done()
	return ctx.Err()
}

// signalRecorder is a runtime with one container that keeps running.
type signalRecorder struct {
	container.Runtime
	signals chan syscall.Signal
}

func (signalRecorder) Container(context.Context, string) (container.Container, error) {
	return fact(0, container.Running), nil
}

func (r signalRecorder) Signal(_ context.Context, _ string, sig syscall.Signal) error {
	r.signals <- sig
	return nil
}

func withHungDisk(signals chan syscall.Signal) Config {
	return Config{Kernel: mailbox.Real(), Log: slog.New(slog.DiscardHandler), Runtime: signalRecorder{signals: signals}, Disk: hungDisk{}}
}

// The container worker saves a checkpoint before it acts, so that it can resume after a restart. Here it adopts a
// running container that was being stopped for a failed probe. A disk that hangs must not block that forever. The
// limit, checkpointTimeout, is 2 s. A minute of the grace period is left, so the signal is SIGTERM. k.Messages("")
// returns what the worker has sent to its parent.
func TestAHungDiskDelaysEffectsOnlyUntilTheTimeout(t *testing.T) {
	signals := make(chan syscall.Signal, 10)
	actortest.Run(t, New(withHungDisk(signals)), func(k *actortest.Kit) {
		reported := func() bool {
			return slices.ContainsFunc(k.Messages(""), func(m any) bool {
				_, ok := m.(pod.ContainerReport)
				return ok
			})
		}
		k.Tell(pod.Run{
			Pod: podWithPolicy(""), Name: "c", Found: []container.Container{fact(0, container.Running)},
			Checkpoint: pod.ContainerCheckpoint{Stop: pod.ContainerStop{Cause: pod.ProbeFailed, Left: time.Minute}},
		})
		if reported() || len(signals) > 0 {
			t.Error("the worker reported or signaled without waiting for its checkpoint")
		}
		k.Advance(checkpointTimeout)
		if !reported() {
			t.Error("no report after the timeout")
		}
		if len(signals) != 1 || <-signals != syscall.SIGTERM {
			t.Error("want one SIGTERM after the timeout")
		}
	})
}

// The adopted container has had its stop signal, and its grace period is over.
func TestAHungDiskDoesNotDelaySIGKILL(t *testing.T) {
	signals := make(chan syscall.Signal, 10)
	actortest.Run(t, New(withHungDisk(signals)), func(k *actortest.Kit) {
		k.Tell(pod.Run{
			Pod: podWithPolicy(""), Name: "c", Found: []container.Container{fact(0, container.Running)},
			Checkpoint: pod.ContainerCheckpoint{Stop: pod.ContainerStop{Cause: pod.ProbeFailed, Signaled: true}},
		})
		if len(signals) == 0 || <-signals != syscall.SIGKILL {
			t.Error("want SIGKILL before the checkpoint is saved")
		}
	})
}
