// Package imageindex reads the catalog of cluster images (api/imagecatalog) from a replica, and
// computes the changes that store a catalog. The catalog is stored in an annotation of the namespace
// kube-system, or in ClusterImage objects, with a copy in the annotation. The package does no I/O.
package imageindex

import (
	"cmp"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// MaxChanges is how many changes of [ObjectChanges] to send in one commit.
const MaxChanges = 1000

// Annotation returns the namespace kube-system, and the content of its catalog annotation.
func Annotation(state *journal.State) (*corev1.Namespace, imagecatalog.Catalog, error) {
	holder, err := journal.Lookup[*corev1.Namespace](state, imagecatalog.Holder)
	if err != nil {
		return nil, imagecatalog.Catalog{}, err
	}
	if holder == nil {
		return nil, imagecatalog.Catalog{}, apierrors.NewServiceUnavailable("the namespace kube-system does not exist yet")
	}
	c, err := imagecatalog.Parse(holder.Annotations[imagecatalog.Annotation])
	return holder, c, err
}

// Objects builds a catalog from the ClusterImage objects, and gives it the ID id.
func Objects(state *journal.State, id string) (imagecatalog.Catalog, error) {
	var entries []imagecatalog.Entry
	for _, r := range state.List(troupev1.ClusterImages, "") {
		image, err := decode(r)
		if err != nil {
			return imagecatalog.Catalog{}, err
		}
		entries = append(entries, imagecatalog.Entry(image.Spec))
	}
	return imagecatalog.Catalog{ID: id, CopyOf: id}.With(entries...), nil
}

func decode(r *journal.Record) (*troupev1.ClusterImage, error) {
	o, err := r.Peek()
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", r.Key, err)
	}
	return o.(*troupev1.ClusterImage), nil
}

// Index caches the catalog of one replica. The zero value is ready for use on a server. An Index
// is not safe for concurrent use.
type Index struct {
	// Worker is set on a worker node. Its replica lacks the objects if an older agent sent or saved
	// that replica, so the Index then reads the copy in the annotation.
	Worker bool

	namespace        *journal.Record // kube-system as of the last Read; nil: nothing is cached
	incarnation, seq uint64          // the replica's position at the last Read
	catalog          imagecatalog.Catalog
}

// Read returns the catalog as of state. With an error it returns a catalog without an ID, which
// makes no node delete its copy of an image.
func (x *Index) Read(state *journal.State) (imagecatalog.Catalog, error) {
	namespace, _ := state.Get(imagecatalog.Holder)
	upToDate := false
	if namespace != nil && namespace == x.namespace {
		upToDate = x.advance(state)
	}
	if !upToDate {
		x.namespace = nil
		_, c, err := Annotation(state)
		// The annotation records which form is authoritative. If it is only a copy of the objects, CopyOf holds the
		// catalog's ID and InObjects is true.
		if c.InObjects() && (!x.Worker || state.Any(troupev1.ClusterImages)) {
			c, err = Objects(state, c.CopyOf)
		} else {
			c.CopyOf = "" // the annotation itself serves as the catalog
		}
		if err != nil {
			return imagecatalog.Catalog{}, err
		}
		x.catalog = c
	}
	x.namespace = namespace
	x.incarnation = state.Incarnation()
	x.seq = state.Seq()
	return x.catalog, nil
}

// advance applies the changes of objects since the last Read, and reports whether it could.
func (x *Index) advance(state *journal.State) bool {
	if state.Incarnation() != x.incarnation || state.Seq() < x.seq {
		return false
	}
	changes, err := state.Since(x.seq, troupev1.ClusterImages)
	if err != nil {
		return false
	}
	if len(changes) == 0 {
		return true
	}
	const maxIncrementalChanges = 100 // each change copies the catalog
	if !x.catalog.InObjects() || !state.Any(troupev1.ClusterImages) || len(changes) > maxIncrementalChanges {
		return false
	}
	for _, c := range changes {
		image, err := decode(cmp.Or(c.New, c.Old))
		if err != nil {
			return false
		}
		e := imagecatalog.Entry(image.Spec)
		if c.New != nil {
			x.catalog = x.catalog.With(e)
		} else {
			x.catalog = x.catalog.Without(func(other imagecatalog.Entry) bool { return other == e })
		}
	}
	return true
}

// ObjectChanges returns the changes that turn the objects in state, which hold before, into after.
// Each change fails if its object has been written since.
func ObjectChanges(state *journal.State, before, after imagecatalog.Catalog) (changes []command.Change, err error) {
	written, dropped := before.Diff(after)
	for _, e := range written {
		image := e.Object()
		r, exists := state.Get(api.KeyOf(image))
		if !exists {
			changes = append(changes, command.Change{Op: command.Create, Key: api.KeyOf(image), Object: image})
			continue
		}
		stored, err := decode(r)
		if err != nil {
			return nil, err
		}
		image.ObjectMeta = stored.ObjectMeta
		changes = append(changes, command.Replace(stored, image))
	}
	for _, e := range dropped {
		if r, exists := state.Get(api.KeyOf(e.Object())); exists {
			changes = append(changes, command.Change{Op: command.Delete, Key: r.Key, Version: r.Seq})
		}
	}
	return changes, nil
}

// AnnotationChanges returns the change that writes c to the annotation of holder, if one is
// needed, or [imagecatalog.ErrFull].
func AnnotationChanges(holder *corev1.Namespace, c imagecatalog.Catalog) ([]command.Change, error) {
	value, err := c.Encode()
	if err != nil || value == holder.Annotations[imagecatalog.Annotation] {
		return nil, err
	}
	changed := holder.DeepCopy()
	metav1.SetMetaDataAnnotation(&changed.ObjectMeta, imagecatalog.Annotation, value)
	return []command.Change{command.Replace(holder, changed)}, nil
}
