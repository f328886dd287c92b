package daemon

import (
	"context"
	"runtime/debug"
	"time"

	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/internal/gcpolicy"
)

// startupGrace is the time that controllers get for their first pass.
const startupGrace = 3 * time.Second

func memoryService() lifecycle.Service {
	return lifecycle.Service{Name: "memory", Purpose: "releases unused memory after startup and after bursts of work", Run: lifecycle.Loop(func(ctx context.Context) {
		releaseStartupMemory(ctx)
		gcpolicy.Run(ctx)
	})}
}

// releaseStartupMemory returns the unused heap to the kernel once. Go would keep most of it for minutes.
func releaseStartupMemory(ctx context.Context) {
	if lifecycle.Sleep(ctx, startupGrace) {
		debug.FreeOSMemory()
	}
}
