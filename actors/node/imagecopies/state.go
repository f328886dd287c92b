package imagecopies

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/runtime/container"
)

// This file decides which cluster images the node downloads, keeps or deletes. A cluster image was pushed to the
// cluster itself, not to a registry. The catalog lists these images, and nodes store copies.

const (
	maxDownloads    = 3 // at most one of them is of a spare (unneeded) image; see schedule
	retryMin        = 2 * time.Second
	retryMax        = 5 * time.Minute
	recheckInterval = time.Minute // while a copy is left out for lack of space

	// newImagePeriod is how long a new image counts as needed: its workload usually follows.
	newImagePeriod = 2 * time.Minute
)

// Inventory is the catalog and the node's copies at one moment.
type Inventory struct {
	Catalog    imagecatalog.Catalog
	Mark       string // the catalog's identity, recorded on the copies that it lists; empty if there is no catalog
	Copies     []imagecatalog.Copy
	Server     bool
	SingleNode bool
}

// scope selects the copies that a pass reads from the runtime, so that a push does not read them all.
type scope struct {
	all     bool
	entries []imagecatalog.Entry
}

var everything = scope{all: true}

func (s *scope) empty() bool { return !s.all && len(s.entries) == 0 }

func (s *scope) add(other scope) {
	s.entries = append(s.entries, other.entries...)
	if s.all || other.all || len(s.entries) > imagecatalog.MaxEntries {
		*s = everything
	}
}

// take empties s, and returns its entries for [Port.Sync]. nil stands for all copies.
func (s *scope) take() (only []imagecatalog.Entry) {
	only = s.entries
	*s = scope{}
	return only
}

// Changes bring the copies and the catalog into agreement, except for downloads.
type Changes struct {
	Mark    []imagecatalog.Copy  // copies on which to record Inventory.Mark
	Remove  []imagecatalog.Copy  // copies whose image the catalog has dropped
	Publish []imagecatalog.Entry // local images to add to the catalog
}

// plan decides what happens to each copy.
//
// Only a single-node cluster publishes the images that it finds, such as those that an earlier
// release loaded. In a larger cluster, other nodes may run a different image under that name.
// Images for which the catalog has no space stay on the node, the oldest first.
func plan(inventory Inventory) (changes Changes) {
	for _, c := range inventory.Copies {
		listed, ok := inventory.Catalog.Get(c.Name, c.Arch)
		marked := inventory.Mark != "" && c.Mark == inventory.Mark
		switch {
		case marked && !ok:
			changes.Remove = append(changes.Remove, c)
		case marked: // nothing to change
		case ok && listed.ID == c.ID:
			changes.Mark = append(changes.Mark, c)
		case inventory.SingleNode:
			c.ViaLoad = c.Mark == "" // an earlier catalog may have had it from a push
			changes.Publish = append(changes.Publish, c.Entry)
		}
	}
	slices.SortStableFunc(changes.Publish, newestFirst)
	changes.Publish = inventory.Catalog.Fitting(changes.Publish)
	if len(changes.Publish) == 0 {
		changes.Publish = nil
	}
	return changes
}

func newestFirst(a, b imagecatalog.Entry) int { return cmp.Compare(b.Loaded, a.Loaded) }

// compare sorts the entries that the node should store into stored and absent, newest first.
// Servers store every image, also of other architectures. Worker nodes download on demand.
func compare(inventory Inventory) (result synced) {
	if !inventory.Server {
		return result
	}
	manifests := map[[2]string]digest.Digest{}
	for _, c := range inventory.Copies {
		manifests[[2]string{c.Name, c.Arch}] = c.Manifest
	}
	for _, e := range inventory.Catalog.Images {
		if manifests[[2]string{e.Name, e.Arch}] == e.Manifest {
			result.stored = append(result.stored, e)
		} else if !e.Collected {
			result.absent = append(result.absent, e)
		}
	}
	slices.SortStableFunc(result.absent, newestFirst)
	if !inventory.SingleNode {
		result.missing = result.absent
	}
	return result
}

// synced is the result of one pass over the copies.
type synced struct {
	stored  []imagecatalog.Entry // the node has a current copy
	absent  []imagecatalog.Entry // the node should have a copy, but has none or an outdated one
	missing []imagecatalog.Entry // of absent: those that another node may have
	needed  []imagecatalog.Entry // of missing
	disk    container.Disk
	err     error
}

type retrySchedule struct {
	delay time.Duration
	until time.Time
}

func (b retrySchedule) next(now time.Time) retrySchedule {
	delay := backoff.Next(b.delay, retryMin, retryMax)
	return retrySchedule{delay, now.Add(delay)}
}

// state tracks the downloads of a server.
type state struct {
	downloading map[imagecatalog.Entry]bool // true: the image is spare
	failed      map[imagecatalog.Entry]retrySchedule
	everStored  map[imagecatalog.Entry]bool // stored now or earlier
	syncFailed  retrySchedule
}

func newState() state {
	return state{downloading: map[imagecatalog.Entry]bool{}, failed: map[imagecatalog.Entry]retrySchedule{}, everStored: map[imagecatalog.Entry]bool{}}
}

// schedule returns the downloads to start, and the delay until the next pass; 0 if none is needed.
//
// An image is spare unless it is needed, or recent and not yet stored. Garbage collection deletes
// spare images until the disk is lowPercent full, so they are downloaded only if they fit below that.
func (s *state) schedule(pass synced, lowPercent int, now time.Time) (start []imagecatalog.Entry, next time.Duration) {
	nextPassWithin := func(after time.Duration) {
		if next == 0 || after < next {
			next = after
		}
	}
	missing, needed := sets.New(pass.missing...), sets.New(pass.needed...)
	if pass.err != nil {
		s.syncFailed = s.syncFailed.next(now)
		nextPassWithin(s.syncFailed.delay)
	} else {
		s.syncFailed = retrySchedule{}
		maps.DeleteFunc(s.failed, func(e imagecatalog.Entry, _ retrySchedule) bool { return !missing.Has(e) })
		maps.DeleteFunc(s.everStored, func(e imagecatalog.Entry, _ bool) bool { return !missing.Has(e) })
	}
	for _, e := range pass.stored {
		s.everStored[e] = true
		nextPassWithin(retryMax) // garbage collection may delete it, and a workload may then refer to it
	}
	// In a single-node cluster, an absent image cannot be downloaded. The actor instead expires its entry,
	// but only once the image is unused.
	if len(pass.absent) > len(pass.missing) {
		nextPassWithin(recheckInterval) // in case the entries cannot be expired now
	}
	for _, e := range pass.missing {
		old := now.Sub(time.Unix(e.Loaded, 0)) > newImagePeriod
		spare := !needed.Has(e) && (s.everStored[e] || old)
		freeAfterDownload := pass.disk.Free - e.Size
		exceedsLowPercent := freeAfterDownload*100 < pass.disk.Size*int64(100-lowPercent)
		switch wait := s.failed[e].until.Sub(now); {
		case wait > 0:
			nextPassWithin(wait)
		case spare && exceedsLowPercent:
			nextPassWithin(recheckInterval)
		case s.canStart(e, spare): // else the end of a download starts the next pass
			s.downloading[e] = spare
			start = append(start, e)
		}
	}
	return start, next
}

func (s *state) canStart(e imagecatalog.Entry, spare bool) bool {
	for other, otherSpare := range s.downloading {
		if other.Manifest == e.Manifest || spare && otherSpare { // names of one image share its blobs
			return false
		}
	}
	return len(s.downloading) < maxDownloads
}

// downloaded records the end of a download, and reports whether it is the entry's first failure.
func (s *state) downloaded(e imagecatalog.Entry, err error, now time.Time) (firstFailure bool) {
	delete(s.downloading, e)
	if err == nil {
		delete(s.failed, e)
		return false
	}
	s.failed[e] = s.failed[e].next(now)
	return s.failed[e].delay == retryMin
}
