// Package keptfiles reports the disks with the changed files of removed containers to the leader, until each has a
// PersistentVolume. Package api/containerfiles describes the whole path.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     pod.FilesKept *command.Committed writer.Retry
//	Emits       *command.Commit to the registry
//	On restart  lists the disks again
package keptfiles

import (
	"context"
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/annotation"
	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/writer"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/containerfiles"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Disks lists the disks that may still lack a PersistentVolume. runtime/disk implements it.
type Disks interface {
	UnregisteredFiles() ([]containerfiles.Record, error)
}

// Config holds the actor's dependencies.
type Config struct {
	Kernel   mailbox.Kernel // the source of time, timers and background work
	Log      *slog.Logger
	Registry func() *actor.PID // the actor that receives writes
	Feed     follow.NodeFeed
	Disks    Disks
}

// recheck is the interval of the listings while a disk waits for its volume.
const recheck = 5 * time.Second

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		work := c.Kernel.New()
		r := &reporter{config: c, work: work, writer: writer.New(c.Registry, work)}
		r.annotation = annotation.Publisher{Work: work, Writer: r.writer, Key: containerfiles.Annotation, RetryMin: 100 * time.Millisecond, RetryMax: time.Minute}
		r.node = follow.Node{Feed: c.Feed, Changed: func(actor.Context) {}} // Receive reads the Node after every message
		r.listing = step.Sync{Work: work, Name: "list kept files", Pass: r.list}
		return r
	}
}

type reporter struct {
	config     Config
	work       mailbox.Work
	writer     *writer.Writer
	annotation annotation.Publisher
	node       follow.Node
	listing    step.Sync
	report     *string // the value of the annotation; nil before the first listing
}

// Receive implements [actor.Actor].
func (r *reporter) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started, pod.FilesKept:
		r.listing.Request(ctx)
	case follow.Woken:
		r.node.Read(ctx, m)
	case step.Continuation:
		m.Run(ctx)
	case *command.Committed:
		if err := r.annotation.Committed(ctx, m); err != nil {
			r.config.Log.Warn("failed to report the kept files of containers", slog.Any("error", err))
		}
	case writer.Retry:
		r.writer.Retry(ctx, m)
	case *actor.DeadLetterResponse:
		r.writer.Unheard(ctx, m)
	case *actor.Stopping, *actor.Restarting:
		r.work.Cancel()
		r.node.Close()
		return
	default:
		supervise.Unknown(ctx)
		return
	}
	if r.report != nil {
		r.annotation.Set(ctx, r.node.Get(ctx), *r.report)
	}
}

func (r *reporter) list(ctx actor.Context) {
	disks := r.config.Disks
	list := func(context.Context) ([]containerfiles.Record, error) { return disks.UnregisteredFiles() }
	step.Call(ctx, r.work, "list kept files", step.ReportAfter(time.Minute), list, r.listed)
}

func (r *reporter) listed(ctx actor.Context, records []containerfiles.Record, err error) {
	if err != nil { // "troupe volume ls" shows such a disk as orphaned
		r.config.Log.Warn("failed to read a record of a container's kept files", slog.Any("error", err))
	}
	r.report = new(containerfiles.Encode(records))
	if len(records) > 0 {
		r.listing.Done(ctx, recheck)
	} else {
		r.listing.Done(ctx, step.NoPoll)
	}
}
