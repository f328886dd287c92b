package pods

import (
	"context"
	"io/fs"
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Config holds the actor's dependencies.
type Config struct {
	Kernel   mailbox.Kernel // the source of time, timers and background work
	Log      *slog.Logger
	Node     string            // this node's name
	Registry func() *actor.PID // the actor that receives writes
	Volumes  func() *actor.PID // the volumes actor
	Feed     feed.Feed         // this node's watch stream
	Runtime  container.Runtime
	Disk     Disk
	Worker   actor.Producer // podworker.New(…)
	Sweep    time.Duration  // the interval of relists, which find orphans; 0: 30 s

	KeepFiles   pod.KeepFiles
	Confinement pod.Confinement
	// Stat describes a path of the host. If it is nil, every writable host path is assumed to hold data.
	Stat func(path string) (fs.FileInfo, error)
}

// Disk stores the pods' files. runtime/poddir implements it.
type Disk interface {
	// Pods lists the pods that have records or logs.
	Pods(ctx context.Context) ([]types.UID, error)
	// Remove removes a pod's record and logs.
	Remove(ctx context.Context, uid types.UID) error
}
