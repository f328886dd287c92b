package persistentvolumes

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// keep queues a disk to become a released volume.
func (v *volume) keep(place persistent.Place, reason persistent.KeptReason) {
	v.status.Former = append(v.status.Former, persistent.FormerDisk{Place: place, Kept: persistent.Kept{Reason: reason, Time: v.now}})
}

// keptReason returns why the disk that a job replaces is kept. annotations are those of the PVC.
func keptReason(verb persistent.Verb, annotations map[string]string) persistent.KeptReason {
	switch verb {
	case persistent.Restore:
		return persistent.ReplacedByRestore
	case persistent.FailOver:
		return persistent.ReplacedByFailover
	case persistent.Adopt:
		return persistent.ReplacedByAdoption
	case persistent.Undelete:
		return persistent.ReplacedByUndelete
	}
	if annotations[persistent.CopyRecordAnnotation] != "" {
		return persistent.OldConfiguration
	}
	return persistent.ReplacedByImport
}

// keptCopyReason is [keptReason] for the standby copy of the replaced disk.
func keptCopyReason(verb persistent.Verb, annotations map[string]string) persistent.KeptReason {
	if keptReason(verb, annotations) == persistent.OldConfiguration {
		return persistent.OldConfiguration
	}
	return persistent.StandbyCopy
}

// namespace returns the present namespace that has the name of the PVC's, or nil.
func (v *volume) namespace() *corev1.Namespace {
	return journal.MustGet[*corev1.Namespace](v.hub, "", v.pv.Spec.ClaimRef.Namespace)
}

func (v *volume) namespaceUID() types.UID {
	if ns := v.namespace(); ns != nil {
		return ns.UID
	}
	return ""
}
