package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// GC configures the garbage collection of unused images. The zero value means kubelet's defaults.
type GC struct {
	High, Low int // disk usage in percent at which collection starts and stops; High 100 turns it off
	MinAge    time.Duration
}

// LowPercent returns the disk usage at which garbage collection stops; 100 if it is turned off.
func (c Config) LowPercent() int {
	if gc := c.gc(); gc.High < 100 {
		return gc.Low
	}
	return 100
}

func (c Config) gc() GC {
	if c.GC == nil {
		return GC{}.orDefault()
	}
	return c.GC().orDefault()
}

func (g GC) orDefault() GC {
	if g == (GC{}) {
		return GC{High: 85, Low: 80, MinAge: 2 * time.Minute}
	}
	return g
}

// surveyEvery is the interval of garbage collection checks. A new image also triggers one.
const surveyEvery = 5 * time.Minute

func (i *images) scheduleGC(ctx actor.Context) {
	step.After(ctx, i.work, "periodic garbage collection", surveyEvery, func(ctx actor.Context) {
		i.scheduleGC(ctx)
		i.gcCheck.Request(ctx)
	})
}

// survey begins a garbage collection check.
func (i *images) survey(ctx actor.Context) {
	runtime, cluster, gc := i.config.Runtime, i.config.Cluster, i.config.gc()
	pressure := len(i.gcWaiters) > 0 // the eviction actor wants all unused images removed
	take := func(c context.Context) survey { return takeSurvey(c, runtime).protect(c, cluster, gc, pressure) }
	step.Do(ctx, i.work, "check image disk usage", step.CancelAfter(5*time.Minute), take, i.collect)
}

// collect removes images if the survey calls for it.
func (i *images) collect(ctx actor.Context, found survey) {
	if found.err != nil {
		i.config.Log.Warn("failed to check whether image garbage collection is needed", "error", found.err)
		i.finishGC(ctx)
		return
	}
	i.gc = i.config.gc()
	garbage := i.selectGarbage(found, i.work.Now())
	if len(garbage.ids) == 0 && garbage.shortfall <= 0 {
		i.finishGC(ctx)
		return
	}
	if len(garbage.ids) > 0 {
		i.config.Log.Info("disk usage is high, removing unused images", "images", garbage.ids, "bytes", garbage.bytes)
	}
	if garbage.shortfall > 0 {
		i.config.Log.Warn("disk usage is high, and no more images can be removed", "lacking", garbage.shortfall)
	}
	runtime := i.config.Runtime
	remove := func(c context.Context) error { return removeImages(c, runtime, garbage.ids) }
	step.Do(ctx, i.work, "remove unused images", step.ReportAfter(10*time.Minute), remove, func(ctx actor.Context, err error) {
		if err != nil {
			i.config.Log.Warn("failed to remove unused images", "error", err)
		}
		if i.config.Cluster != nil {
			ctx.Send(i.config.Copies(), pod.ImagesCollected{})
		}
		i.finishGC(ctx)
	})
}

// finishGC ends a check, and notifies gcWaiters unless another check follows.
func (i *images) finishGC(ctx actor.Context) {
	i.gcCheck.Done(ctx, step.NoPoll)
	if i.gcCheck.Running() {
		return
	}
	for _, who := range i.gcWaiters {
		ctx.Send(who, pod.ImagesCollected{})
	}
	i.gcWaiters = nil
}

// survey is the input of a garbage collection check.
type survey struct {
	disk       container.Disk
	images     []container.Image
	containers []container.Container
	protected  map[string]bool // by image ID
	err        error
}

// protect adds the images that must be kept although no container on this node uses them.
// Finding them is expensive, so all images count as protected unless a collection is due.
func (s survey) protect(ctx context.Context, cluster Cluster, gc GC, pressure bool) survey {
	switch {
	case cluster == nil || s.err != nil:
	case gc.shouldCollect(s.disk, pressure):
		s.protected, s.err = cluster.Protected(ctx)
	default:
		s.protected = map[string]bool{}
		for _, i := range s.images {
			s.protected[i.ID] = true
		}
	}
	return s
}

// shouldCollect reports whether images are to be removed from the disk.
func (g GC) shouldCollect(disk container.Disk, pressure bool) bool {
	if disk.Size <= 0 || g.High >= 100 { // the size is unknown, or collection is turned off
		return false
	}
	usedPercent := 100 - disk.Free*100/disk.Size
	return pressure || usedPercent >= int64(g.High) || g.lacksInodes(disk)
}

func (g GC) lacksInodes(disk container.Disk) bool {
	return disk.Inodes > 0 && 100-disk.InodesFree*100/disk.Inodes >= int64(g.High)
}

// takeSurvey reads the disk usage, containers and images from the runtime.
func takeSurvey(ctx context.Context, r container.Runtime) survey {
	var s survey
	var errs [3]error
	s.disk, errs[0] = r.ImageDisk(ctx)
	s.containers, errs[1] = r.Containers(ctx)
	s.images, errs[2] = r.Images(ctx)
	s.err = errors.Join(errs[:]...)
	return s
}

// collection lists the images to remove.
type collection struct {
	ids       []string
	bytes     int64 // their total size
	shortfall int64 // bytes that should also be freed, but cannot be
}

// selectGarbage picks unused, unrequested images, least recently used first, until disk usage falls to the low
// threshold. An image's inodes are unknown, so each check that finds too few free removes half of those images.
func (s *state) selectGarbage(found survey, now time.Time) collection {
	used := map[string]bool{}
	for _, c := range found.containers {
		used[c.ImageID] = true
		for _, id := range c.Mounted {
			used[id] = true
		}
	}
	present := map[string]bool{}
	for _, i := range found.images {
		present[i.ID] = true
		if used[i.ID] || s.isRequested(i) {
			used[i.ID] = true
			s.lastUsed[i.ID] = now
		}
	}
	maps.DeleteFunc(s.lastUsed, func(id string, _ time.Time) bool { return !present[id] })
	pressure := len(s.gcWaiters) > 0 // the eviction actor has requested this collection
	if !s.gc.shouldCollect(found.disk, pressure) {
		return collection{}
	}
	wantFree := found.disk.Size * int64(100-s.gc.Low) / 100
	c := collection{shortfall: wantFree - found.disk.Free}
	if pressure { // remove every eligible image
		c.shortfall = found.disk.Size
	}
	lastUse := func(i container.Image) time.Time {
		if at := s.lastUsed[i.ID]; at.After(i.At) {
			return at
		}
		return i.At
	}
	slices.SortFunc(found.images, func(a, b container.Image) int {
		return cmp.Or(lastUse(a).Compare(lastUse(b)), cmp.Compare(a.ID, b.ID))
	})
	eligible := slices.DeleteFunc(found.images, func(i container.Image) bool {
		recentlyUsed := now.Sub(lastUse(i)).Abs() < s.gc.MinAge // Abs: a time far in the future does not protect an image
		return used[i.ID] || found.protected[i.ID] || recentlyUsed
	})
	minCount := 0
	if s.gc.lacksInodes(found.disk) {
		minCount = (len(eligible) + 1) / 2
	}
	for _, i := range eligible {
		if c.shortfall <= 0 && len(c.ids) >= minCount {
			break
		}
		c.ids = append(c.ids, i.ID)
		c.bytes += i.Size
		c.shortfall -= i.Size
	}
	if pressure {
		c.shortfall = 0 // there is no target under disk pressure
	}
	return c
}

// isRequested reports whether a request for the image is pending.
func (s *state) isRequested(i container.Image) bool {
	for name := range s.images {
		full, err := container.ImageName(name)
		if err == nil && (slices.Contains(i.Names, full) || slices.Contains(i.Digests, full)) {
			return true
		}
	}
	return false
}

// removeImages removes the images, and continues after a failure.
func removeImages(ctx context.Context, r container.Runtime, ids []string) error {
	var errs []error
	for _, id := range ids {
		if err := r.RemoveImage(ctx, id); err != nil && !errors.Is(err, container.ErrNotFound) {
			errs = append(errs, fmt.Errorf("remove image %s: %w", id, err))
		}
	}
	return errors.Join(errs...)
}
