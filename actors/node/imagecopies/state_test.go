package imagecopies

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/runtime/container"
)

// The catalog lists the images that were loaded into the cluster, and nodes hold copies of them. Servers download
// every image, so that it survives the loss of a node. The 80 passed to schedule is the disk usage, in percent, down
// to which garbage collection removes images.

var now = time.Unix(1_800_000_000, 0)

func entry(name, version string, age time.Duration) imagecatalog.Entry {
	d := digest.FromString(name + version)
	return imagecatalog.Entry{Name: name, Arch: "amd64", ID: d, Manifest: d, Size: 10, Loaded: now.Add(-age).Unix()}
}

// A copy is marked with the identity of the catalog that listed it, and is removed only if that same catalog drops it.
// Only a single node publishes unlisted images, because other nodes may run a different image under the name. copyMark
// is the copy's mark, and mark the current catalog's. An empty one means an unmarked copy, or no catalog.
func TestPlan(t *testing.T) {
	listed, outdated, unlisted := entry("web", "2", 0), entry("web", "1", 0), entry("db", "1", 0)
	for name, c := range map[string]struct {
		entry               imagecatalog.Entry
		copyMark, mark      string
		cluster, singleNode string // what happens there
	}{
		"current":                            {listed, "a/1", "a/1", "", ""},
		"outdated":                           {outdated, "a/1", "a/1", "", ""},
		"removed":                            {unlisted, "a/1", "a/1", "remove", "remove"},
		"loaded locally too":                 {listed, "", "a/1", "mark", "mark"},
		"loaded by an earlier release":       {unlisted, "", "", "", "publish"},
		"loaded after the restored snapshot": {unlisted, "a/1", "a/2", "", "publish"},
		"the catalog was deleted":            {unlisted, "a/1", "", "", "publish"},
	} {
		held := imagecatalog.Copy{Entry: c.entry, Mark: c.copyMark}
		published := c.entry
		published.ViaLoad = c.copyMark == ""
		changes := map[string]Changes{
			"remove": {Remove: []imagecatalog.Copy{held}}, "mark": {Mark: []imagecatalog.Copy{held}}, "publish": {Publish: []imagecatalog.Entry{published}},
		}
		for single, want := range map[bool]string{false: c.cluster, true: c.singleNode} {
			got := plan(Inventory{Catalog: imagecatalog.Catalog{}.With(listed), Mark: c.mark, Copies: []imagecatalog.Copy{held}, SingleNode: single})
			if !reflect.DeepEqual(got, changes[want]) {
				t.Errorf("%s, single node %t: got %+v, want %q", name, single, got, want)
			}
		}
	}
}

func TestASingleNodePublishesOnlyWhatFits(t *testing.T) {
	v := Inventory{SingleNode: true}
	for i := range imagecatalog.MaxEntries + 2 {
		v.Copies = append(v.Copies, imagecatalog.Copy{Entry: entry(fmt.Sprintf("app:%d", i), "1", time.Duration(-i)*time.Second)})
	}
	published := plan(v).Publish
	if len(published) != imagecatalog.MaxEntries || published[len(published)-1].Name != "app:2" {
		t.Fatalf("published %d images, want the newest %d", len(published), imagecatalog.MaxEntries)
	}
	v.Catalog = v.Catalog.With(published...)
	if again := plan(v).Publish; again != nil {
		t.Errorf("with a full catalog: published %v", again)
	}
}

func TestOnlyServersMissImages(t *testing.T) {
	stored, older, newer := entry("a", "1", 0), entry("b", "1", time.Hour), entry("c", "2", 0)
	collected := entry("d", "1", 0)
	collected.Collected = true
	v := Inventory{Catalog: imagecatalog.Catalog{}.With(stored, older, newer, collected), Copies: []imagecatalog.Copy{{Entry: stored}, {Entry: entry("c", "1", 0)}}}
	if got := compare(v).missing; got != nil {
		t.Errorf("a worker node misses %v", got)
	}
	v.Server = true
	if got, want := compare(v).missing, []imagecatalog.Entry{newer, older}; !slices.Equal(got, want) {
		t.Errorf("a server misses %v, want %v", got, want)
	}
	v.SingleNode = true
	if r := compare(v); r.missing != nil || !slices.Equal(r.absent, []imagecatalog.Entry{newer, older}) {
		t.Errorf("a single node downloads %v and expires %v", r.missing, r.absent)
	}
}

// A spare image is neither new nor in use. It is not downloaded if garbage collection would remove it again. An image
// is new for two minutes. Each has 10 bytes, so a download with 205 of 1000 bytes free would exceed 80%. Only one spare
// image is downloaded at a time.
func TestSpareImagesWaitForFreeSpace(t *testing.T) {
	fresh, used, spare, another := entry("a", "1", 0), entry("b", "1", time.Hour), entry("c", "1", time.Hour), entry("d", "1", time.Hour)
	r := synced{missing: []imagecatalog.Entry{fresh, spare, another, used}, needed: []imagecatalog.Entry{used}, disk: container.Disk{Size: 1000, Free: 205}}
	s := newState()
	if start, next := s.schedule(r, 80, now); !slices.Equal(start, []imagecatalog.Entry{fresh, used}) || next != recheckInterval {
		t.Errorf("on a nearly full disk: started %v, next pass after %s", start, next)
	}
	s.downloaded(fresh, nil, now)
	r.missing, r.disk.Free = r.missing[1:], 500
	if start, _ := s.schedule(r, 80, now); !slices.Equal(start, []imagecatalog.Entry{spare}) {
		t.Errorf("with free space: started %v", start)
	}
}

func TestACollectedImageIsNotDownloadedAgainUntilItIsUsed(t *testing.T) {
	s, all, full := newState(), []imagecatalog.Entry{entry("a", "1", 0)}, container.Disk{Size: 1000, Free: 100}
	s.schedule(synced{stored: all}, 80, now)
	if start, _ := s.schedule(synced{missing: all, disk: full}, 80, now); len(start) != 0 {
		t.Errorf("unused: started %v, want none", start)
	}
	if start, _ := s.schedule(synced{missing: all, needed: all, disk: full}, 80, now); len(start) != 1 {
		t.Errorf("in use: started %v, want 1", start)
	}
}

func TestFailedDownloadsBackOff(t *testing.T) {
	e := entry("a", "1", 0)
	r := synced{missing: []imagecatalog.Entry{e}, needed: []imagecatalog.Entry{e}}
	s, at := newState(), now
	for attempt := range 10 {
		if start, _ := s.schedule(r, 80, at); len(start) != 1 {
			t.Fatalf("attempt %d: started %v, want 1", attempt, start)
		}
		if first := s.downloaded(e, errors.New("no copy"), at); first != (attempt == 0) {
			t.Errorf("attempt %d: first failure is %t", attempt, first)
		}
		start, next := s.schedule(r, 80, at)
		if want := min(retryMin<<attempt, retryMax); len(start) != 0 || next != want {
			t.Fatalf("after attempt %d: started %v, next pass after %s, want %s", attempt, start, next, want)
		}
		at = at.Add(next)
	}
}
