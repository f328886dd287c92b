package persistentvolumes

import (
	"slices"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storageutil "k8s.io/kubernetes/pkg/apis/storage/util"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// NewClass returns the Decider factory that creates the default StorageClass once per leadership term, unless
// a class with its name or another default exists.
func NewClass(hub *journal.Hub) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return class{hub} }
}

type class struct{ hub *journal.Hub }

// Decide implements [reconcile.Decider].
func (c class) Decide(time.Time) (d reconcile.Decision) {
	exists := slices.ContainsFunc(c.hub.List(api.StorageClasses, ""), func(r *journal.Record) bool {
		return r.Key.Name == persistent.DefaultClass || storageutil.IsDefaultAnnotation(journal.MustDecode[*storagev1.StorageClass](r).ObjectMeta)
	})
	if !exists {
		d.Changes = append(d.Changes, create(&storagev1.StorageClass{
			ObjectMeta:  metav1.ObjectMeta{Name: persistent.DefaultClass, Annotations: map[string]string{storageutil.IsDefaultStorageClassAnnotation: "true"}},
			Provisioner: persistent.Provisioner, AllowVolumeExpansion: new(true), VolumeBindingMode: new(storagev1.VolumeBindingWaitForFirstConsumer),
		}))
	}
	return d
}
