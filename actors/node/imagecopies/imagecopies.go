// Package imagecopies keeps the node's copies of cluster images in step with the catalog
// (api/imagecatalog). Every node deletes its copy of an image that was removed. A server also
// downloads each image, so that the image survives the loss of a node, and expires an image in
// the catalog when no node has a copy and no workload uses it.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     pod.ImagesCollected
//	Emits       pod.ImagesLoaded to images when the catalog has changed or a copy has arrived
//	On restart  cancels its downloads and compares the copies with the catalog again
package imagecopies

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Port is the node's store of cluster images. apiserver/clusterimages implements it.
type Port interface {
	// Sync carries out the changes that plan returns. No name changes in between. If entries are
	// given, only their copies are read again.
	Sync(ctx context.Context, plan func(Inventory) Changes, only ...imagecatalog.Entry) (Inventory, error)
	// Needed returns those of the entries that garbage collection keeps on a server.
	Needed(entries []imagecatalog.Entry) ([]imagecatalog.Entry, error)
	// Expire removes, or marks as collected, the unused entries of which no node has a copy.
	Expire(ctx context.Context, entries []imagecatalog.Entry) error
	// Replicate downloads an image from other nodes.
	Replicate(ctx context.Context, e imagecatalog.Entry) error
}

// Config holds the actor's dependencies.
type Config struct {
	Kernel     mailbox.Kernel // the source of time, timers and background work
	Log        *slog.Logger
	Feed       follow.Feed
	Runtime    container.Runtime
	Port       Port
	Images     func() *actor.PID // the images actor
	LowPercent func() int        // the disk usage at which image garbage collection stops
}

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		a := &copies{config: c, work: c.Kernel.New(), state: newState()}
		a.sync = step.Sync{Work: a.work, Name: "check image copies", Pass: a.syncCopies}
		a.expiry = step.Sync{Work: a.work, Name: "expire cluster images", Pass: a.expire}
		a.changes = follow.Objects(c.Feed, "the catalog of cluster images", a.listed, a.changed, imagecatalog.Holder.Resource, troupev1.ClusterImages)
		return a
	}
}

type copies struct {
	config  Config
	work    mailbox.Work
	changes *follow.Changes[feed.ObjectChange]
	state   state

	sync       step.Sync
	syncFailed bool  // the next pass reads every copy
	toSync     scope // of the next pass; empty for a poll, which reads every copy

	expiry   step.Sync
	toExpire scope
}

// Receive implements [actor.Actor].
func (a *copies) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		a.changes.Follow(ctx)
	case follow.Woken:
		a.changes.Read(ctx, m)
	case pod.ImagesCollected: // no pass, which would download the deleted copies again immediately
		a.requestExpiry(ctx, everything)
	case step.Continuation:
		m.Run(ctx)
	case *actor.Stopping, *actor.Restarting:
		a.changes.Close()
		a.work.Cancel()
	default:
		supervise.Unknown(ctx)
	}
}

func (a *copies) listed(ctx actor.Context, _ []api.Object, _ uint64) {
	a.catalogChanged(ctx, everything)
}

func (a *copies) changed(ctx actor.Context, changes []feed.ObjectChange) {
	var s scope
	for _, c := range changes {
		if image, ok := c.Object.(*troupev1.ClusterImage); ok {
			s.entries = append(s.entries, imagecatalog.Entry(image.Spec))
		} else if c.Key == imagecatalog.Holder || c.Key.Resource == troupev1.ClusterImages { // a deletion has no object
			s.all = true
		}
	}
	if !s.empty() {
		a.catalogChanged(ctx, s)
	}
}

func (a *copies) catalogChanged(ctx actor.Context, s scope) {
	ctx.Send(a.config.Images(), pod.ImagesLoaded{})
	a.requestSync(ctx, s)
}

func (a *copies) requestSync(ctx actor.Context, s scope) {
	a.toSync.add(s)
	a.sync.Request(ctx)
}

// syncCopies reconciles the copies in toSync with the catalog.
func (a *copies) syncCopies(ctx actor.Context) {
	if a.syncFailed {
		a.toSync.add(everything)
	}
	only := a.toSync.take()
	port, runtime := a.config.Port, a.config.Runtime
	sync := func(c context.Context) synced {
		v, err := port.Sync(c, plan, only...)
		if err != nil {
			return synced{err: err}
		}
		// r.absent are the images of which this server has no current copy. r.missing are those that it can try to
		// download: all of them, or none in a single-node cluster.
		r := compare(v)
		if len(r.missing) > 0 {
			r.needed, r.err = port.Needed(r.missing)
			r.disk, err = runtime.ImageDisk(c)
			r.err = errors.Join(r.err, err)
		}
		return r
	}
	step.Do(ctx, a.work, "sync image copies", step.ReportAfter(5*time.Minute), sync, a.synced)
}

// synced handles the result of a pass: it starts downloads and schedules the next pass.
func (a *copies) synced(ctx actor.Context, m synced) {
	if m.err != nil {
		a.config.Log.Warn("failed to synchronize the node's copies of cluster images", "error", m.err)
	}
	a.syncFailed = m.err != nil
	if !a.toSync.empty() { // the result is outdated
		a.sync.Done(ctx, step.NoPoll) // starts the queued pass
		return
	}
	start, next := a.state.schedule(m, a.config.LowPercent(), a.work.Now())
	for _, e := range start {
		a.download(ctx, e)
	}
	a.sync.Done(ctx, next)
	a.requestExpiry(ctx, scope{entries: m.absent})
}

func (a *copies) requestExpiry(ctx actor.Context, s scope) {
	if !s.empty() {
		a.toExpire.add(s)
		a.expiry.Request(ctx)
	}
}

// expire expires the entries in toExpire of which no node has a copy. It runs beside the passes, so that an
// unreachable node does not delay downloads.
func (a *copies) expire(ctx actor.Context) {
	port := a.config.Port
	only := a.toExpire.take()
	expire := func(c context.Context) error {
		readOnly := func(Inventory) Changes { return Changes{} }
		inventory, err := port.Sync(c, readOnly, only...)
		absent := compare(inventory).absent
		if err == nil && len(absent) > 0 {
			err = port.Expire(c, absent)
		}
		return err
	}
	step.Do(ctx, a.work, "expire cluster images", step.CancelAfter(5*time.Minute), expire, func(ctx actor.Context, err error) {
		if err != nil {
			a.config.Log.Warn("failed to expire cluster images of which no node has a copy", "error", err)
		}
		a.expiry.Done(ctx, step.NoPoll)
	})
}

func (a *copies) download(ctx actor.Context, e imagecatalog.Entry) {
	port := a.config.Port
	replicate := func(c context.Context) error { return port.Replicate(c, e) }
	step.Do(ctx, a.work, "download cluster image", step.ReportSilence(10*time.Minute), replicate, func(ctx actor.Context, err error) {
		firstFailure := a.state.downloaded(e, err, a.work.Now())
		if firstFailure {
			a.config.Log.Warn("failed to copy a cluster image to this server; retrying", "image", e.Name, "error", err)
		}
		if err == nil {
			ctx.Send(a.config.Images(), pod.ImagesLoaded{})
		}
		a.requestSync(ctx, scope{entries: []imagecatalog.Entry{e}})
	})
}
