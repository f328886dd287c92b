package volumes

import (
	"context"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/actors/kit/step"
)

// External releases the volumes of external storage in a shutdown. runtime/volume implements it.
type External interface {
	UnmountExternal(ctx context.Context, uid types.UID) error
	AwaitUnstaged(ctx context.Context, timeout time.Duration) (users []types.UID, err error)
	AwaitReported(ctx context.Context, timeout time.Duration) error
}

// unmountExternal bypasses the pod's queue, in which a setup may be waiting for a control plane that has shut down.
func (v *volumes) unmountExternal(ctx actor.Context, requester *actor.PID, uid types.UID) {
	port := v.config.External
	if port == nil {
		ctx.Send(requester, shutdown.Unmounted{})
		return
	}
	unmount := func(c context.Context) error { return port.UnmountExternal(c, uid) }
	step.Do(ctx, v.work, "unmount external volumes", step.ReportAfter(2*time.Minute).OnPod(uid), unmount, func(ctx actor.Context, err error) {
		ctx.Send(requester, shutdown.Unmounted{Err: err})
	})
}

func (v *volumes) awaitExternal(ctx actor.Context, requester *actor.PID, m shutdown.AwaitVolumes) {
	port := v.config.External
	if port == nil {
		ctx.Send(requester, shutdown.VolumesAwaited{})
		return
	}
	await := func(c context.Context) ([]types.UID, error) {
		if m.Report {
			return nil, port.AwaitReported(c, m.Timeout)
		}
		return port.AwaitUnstaged(c, m.Timeout)
	}
	step.Call(ctx, v.work, "wait for external volumes", step.ReportAfter(2*time.Minute), await, func(ctx actor.Context, users []types.UID, err error) {
		ctx.Send(requester, shutdown.VolumesAwaited{Users: users, Err: err})
	})
}
