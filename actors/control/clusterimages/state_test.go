package clusterimages

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/imageindex"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

// The catalog lists the images that were loaded into the cluster. Older releases store it in an annotation. The
// controller migrates it to ClusterImage objects, and then maintains the annotation as a copy for older agents.
//
// An Index reads the catalog from either form, and InObjects reports whether the migration is complete. r.run(20, …)
// allows more writes than these small catalogs need.

// catalogOf returns a catalog of the images app:from to app:to-1. version determines their digests.
func catalogOf(from, to int, version string) imagecatalog.Catalog {
	c := imagecatalog.Catalog{ID: "id"}
	for i := from; i < to; i++ {
		c = c.With(imagecatalog.Entry{Name: fmt.Sprint("app:", i), Arch: "amd64", ID: digest.FromString(version), Manifest: digest.FromString(version)})
	}
	return c
}

// replica is an in-memory cluster state.
type replica struct {
	t     *testing.T
	state *journal.State
	index imageindex.Index
}

func newReplica(t *testing.T, c imagecatalog.Catalog) *replica {
	r := &replica{t: t, state: journal.NewState(api.Decode)}
	r.annotate(c)
	return r
}

// store deletes the key if o is nil.
func (r *replica) store(key api.Key, o api.Object) {
	var err error
	change, seq := journal.Change{Key: key}, r.state.Seq()+1
	if o != nil {
		change.Value, err = api.Encode(o)
		must.Succeed(r.t, err)
	}
	r.state, err = r.state.Follow(r.state.Epoch(), seq, []journal.Placed{{Change: change, At: seq, Seq: seq}})
	must.Succeed(r.t, err)
}

// annotate writes the catalog as an older server does.
func (r *replica) annotate(c imagecatalog.Catalog) {
	value, err := c.Encode()
	must.Succeed(r.t, err)
	r.store(imagecatalog.Holder, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: imagecatalog.Holder.Name, Annotations: map[string]string{imagecatalog.Annotation: value}}})
}

// run has each of a series of leaders commit one change, and checks after each that readers see
// want. It returns the annotation.
func (r *replica) run(leaders int, want imagecatalog.Catalog) imagecatalog.Catalog {
	r.t.Helper()
	for ; ; leaders-- {
		for _, index := range []*imageindex.Index{&r.index, {Worker: true}} {
			if got, err := index.Read(r.state); err != nil || got.ID != want.ID || !slices.Equal(got.Images, want.Images) {
				r.t.Fatalf("a reader sees catalog %q with %d of %d images: %v", got.ID, len(got.Images), len(want.Images), err)
			}
		}
		changes := r.pending()
		if len(changes) == 0 || leaders == 0 {
			_, annotated, err := imageindex.Annotation(r.state)
			must.Succeed(r.t, err)
			return annotated
		}
		r.store(changes[0].Key, changes[0].Object)
	}
}

// pending returns the writes that a newly started controller would make.
func (r *replica) pending() []command.Change {
	return New(journal.NewHub(r.state))(nil).Decide(time.Time{}).Changes
}

// The migration takes five writes: one object for each of the four images, and then the annotation.
func TestTheMigrationSurvivesLeaderChangesAndOlderWriters(t *testing.T) {
	before, after := catalogOf(0, 4, "1"), catalogOf(2, 6, "2")
	for progress := range 6 { // at 5, the migration is complete before the older server writes
		r := newReplica(t, before)
		if got := r.run(progress, before); got.InObjects() != (progress == 5) {
			t.Errorf("after %d changes, the catalog is %+v; want the migration to take exactly 5", progress, got)
		}
		r.annotate(after)
		if got := r.run(20, after); !got.InObjects() || !slices.Equal(got.Images, after.Images) || r.pending() != nil || len(features.Enabled(r.state)) > 0 {
			t.Errorf("interrupted after %d changes: %+v, required features %v", progress, got, features.Enabled(r.state))
		}
	}
}

// Two things block the migration: a node that supports only the annotation, and a user's CRD with the name of the
// ClusterImage resource. Only the old node is reported as mere information.
func TestTheMigrationWaitsForOlderNodesAndAUsersCRD(t *testing.T) {
	old := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "old"}}
	old.Status.NodeInfo.KubeletVersion, old.Status.DeclaredFeatures = "v1.36.8+troupe.old", []string{string(features.ClusterImages)}
	for _, obstacle := range []api.Object{old, api.Named(api.Key{Resource: api.Definitions, Name: troupev1.ClusterImages})} {
		c := catalogOf(0, 2, "1")
		r := newReplica(t, c)
		r.store(api.KeyOf(obstacle), obstacle)
		if d := New(journal.NewHub(r.state))(nil).Decide(time.Time{}); len(d.Changes) > 0 || d.Again == 0 {
			t.Errorf("with %s: got %+v, want no changes and a retry", api.KeyOf(obstacle), d)
		}
		if reason := Blocked(r.state); reason == nil || (reason.Severity == messages.Severity_SEVERITY_INFO) != (obstacle == api.Object(old)) {
			t.Errorf("with %s, the reason is %v", api.KeyOf(obstacle), reason)
		}
		r.store(api.KeyOf(obstacle), nil)
		if reason := Blocked(r.state); reason != nil {
			t.Errorf("without %s, the reason is %v", api.KeyOf(obstacle), reason)
		}
		if !r.run(20, c).InObjects() {
			t.Errorf("no migration without %s", api.KeyOf(obstacle))
		}
	}
}

// The annotation holds at most MaxEntries images. Beyond that, the controller first requires a feature that older
// agents lack, and only then empties the copy.
func TestTheCopyEndsAtItsLimitAfterOlderAgentsAreLockedOut(t *testing.T) {
	full, larger := catalogOf(0, imagecatalog.MaxEntries, "1"), catalogOf(0, imagecatalog.MaxEntries+1, "1")
	r := newReplica(t, full)
	for _, c := range r.pending() {
		r.store(c.Key, c.Object)
	}
	r.run(1, full)
	added, _ := full.Diff(larger)
	extra := added[0].Object()
	r.store(api.KeyOf(extra), extra)
	if got := r.run(1, larger); !slices.Equal(got.Images, full.Images) || !features.IsEnabled(r.state, features.ClusterImageObjects) {
		t.Errorf("after the first step the copy has %d images, and %v are required", len(got.Images), features.Enabled(r.state))
	}
	if got := r.run(1, larger); got.ID != "" || len(got.Images) > 0 || r.pending() != nil {
		t.Errorf("beyond the limit, the copy has the ID %q and %d images", got.ID, len(got.Images))
	}
	r.store(api.KeyOf(extra), nil)
	if got := r.run(1, full); got.ID != full.ID || !slices.Equal(got.Images, full.Images) {
		t.Errorf("back at the limit, the copy has the ID %q and %d images", got.ID, len(got.Images))
	}
}

// CopyOf marks the catalog as migrated, but this replica has none of its objects. A worker must then use the
// annotation. The Pod under an image's key represents a damaged object.
func TestReadersOfAnIncompleteReplica(t *testing.T) {
	c := catalogOf(0, 2, "1")
	c.CopyOf = c.ID
	r := newReplica(t, c)
	if got, err := (&imageindex.Index{Worker: true}).Read(r.state); err != nil || !slices.Equal(got.Images, c.Images) {
		t.Errorf("a worker that follows an older server sees %+v: %v", got, err)
	}
	r.store(api.KeyOf(c.Images[0].Object()), &corev1.Pod{})
	if got, err := r.index.Read(r.state); err == nil || got.ID != "" || r.pending() != nil {
		t.Errorf("with an unreadable object: got %+v, %v; want an error, no catalog and no writes", got, err)
	}
}
