// Package clusterimages migrates the image catalog from its annotation to ClusterImage objects, and
// then maintains the annotation as a copy. It is one actor, run by package reconcile.
//
// The annotation stays authoritative until the objects equal it. One conditional write then marks
// it as a copy, so a new leader can resume at any point and no reader sees a partial catalog.
package clusterimages

import (
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/imageindex"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Resources are those that the controller watches.
var Resources = []string{imagecatalog.Holder.Resource, troupev1.ClusterImages}

// recheck is how often a blocked step is tried again. Nodes change too often to watch them for this.
const recheck = 5 * time.Second

// New returns the constructor of the controller's decider.
func New(hub *journal.Hub) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return state{hub} }
}

type state struct{ hub *journal.Hub }

// Decide implements [reconcile.Decider].
func (s state) Decide(time.Time) reconcile.Decision {
	changes, err := nextStep(s.hub.Snapshot())
	if err != nil {
		return reconcile.Decision{Again: recheck}
	}
	return reconcile.Decision{Changes: changes[:min(len(changes), imageindex.MaxChanges)]}
}

// nextStep returns the next writes of the migration, or of the copy once it is complete. An error means that the
// step is blocked.
func nextStep(snapshot *journal.State) ([]command.Change, error) {
	namespace, annotated, _ := imageindex.Annotation(snapshot) // pushes report an invalid annotation
	switch {
	case annotated.InObjects():
		return updateCopy(snapshot, namespace, annotated.CopyOf)
	case annotated.ID == "": // there is no catalog to migrate
		return nil, nil
	}
	if _, taken := snapshot.Get(api.Key{Resource: api.Definitions, Name: troupev1.ClusterImages}); taken {
		return nil, errors.New("the objects belong to a user's CRD")
	}
	if err := features.Check(snapshot, features.ClusterImageObjects); err != nil {
		return nil, err
	}
	stored, err := imageindex.Objects(snapshot, annotated.ID)
	if err != nil {
		return nil, err
	}
	if changes, err := imageindex.ObjectChanges(snapshot, stored, annotated); err != nil || len(changes) > 0 {
		return changes, err
	}
	return updateCopy(snapshot, namespace, annotated.ID)
}

// updateCopy copies the objects to the annotation. If they do not fit, it first locks out older
// agents, which read only the annotation, and then empties the copy.
func updateCopy(snapshot *journal.State, namespace *corev1.Namespace, id string) ([]command.Change, error) {
	if snapshot.Count(troupev1.ClusterImages) <= imagecatalog.MaxEntries {
		stored, err := imageindex.Objects(snapshot, id)
		if err != nil {
			return nil, err
		}
		if changes, err := imageindex.AnnotationChanges(namespace, stored); !errors.Is(err, imagecatalog.ErrFull) {
			return changes, err
		}
	}
	if changes, err := features.Enable(snapshot, features.ClusterImageObjects); err != nil || len(changes) > 0 {
		return changes, err
	}
	// The empty copy has no ID, so an older agent that has not exited yet deletes none of its local images.
	return imageindex.AnnotationChanges(namespace, imagecatalog.Catalog{CopyOf: id})
}
