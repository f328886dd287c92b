package service

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/troupe-sh/troupe/internal/progress"
	"github.com/troupe-sh/troupe/messages"
)

// A transfer is a unary call, which can take days. Its node therefore counts its progress, and the caller polls
// that counter.

const progressPollInterval = 10 * time.Minute

// progressCounters counts the progress of each disk's running job.
type progressCounters struct {
	byDisk sync.Map // of *atomic.Uint64
}

// track returns the context for a disk's job, which must call forget before it returns.
func (p *progressCounters) track(ctx context.Context, id string) context.Context {
	counter := new(atomic.Uint64)
	p.byDisk.Store(id, counter)
	return progress.WithListener(ctx, func() { counter.Add(1) })
}

func (p *progressCounters) forget(id string) { p.byDisk.Delete(id) }

// backupCounter takes the place of a disk's ID for a backup or restore, because a copy can run beside a backup.
func backupCounter(id string) string { return id + "/backup" }

func (p *progressCounters) of(id string) (sum uint64) {
	for _, key := range []string{id, backupCounter(id)} {
		if counter, ok := p.byDisk.Load(key); ok {
			sum += counter.(*atomic.Uint64).Load()
		}
	}
	return sum
}

// ProgressClient is a client whose transfers report progress through their context.
type ProgressClient struct{ messages.DisksClient }

// CopyDisk implements [messages.DisksClient].
func (c ProgressClient) CopyDisk(ctx context.Context, m *messages.CopyDisk, options ...grpc.CallOption) (*messages.Transfer, error) {
	stop := c.poll(ctx, m.Disk)
	defer stop()
	return c.DisksClient.CopyDisk(ctx, m, options...)
}

// BackUpDisk implements [messages.DisksClient].
func (c ProgressClient) BackUpDisk(ctx context.Context, m *messages.BackUpDisk, options ...grpc.CallOption) (*messages.Transfer, error) {
	stop := c.poll(ctx, m.Disk)
	defer stop()
	return c.DisksClient.BackUpDisk(ctx, m, options...)
}

// RestoreDisk implements [messages.DisksClient].
func (c ProgressClient) RestoreDisk(ctx context.Context, m *messages.RestoreDisk, options ...grpc.CallOption) (*messages.Transfer, error) {
	stop := c.poll(ctx, m.Disk)
	defer stop()
	return c.DisksClient.RestoreDisk(ctx, m, options...)
}

// poll reports progress whenever the counter of a disk has changed.
func (c ProgressClient) poll(ctx context.Context, id string) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		var last uint64
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(progressPollInterval):
			}
			list, _ := c.ListDisks(ctx, &emptypb.Empty{}) // an error counts as silence
			for _, d := range list.GetDisks() {
				if d.Id == id && d.Progress != last {
					last = d.Progress
					progress.Report(ctx)
				}
			}
		}
	}()
	return cancel
}
