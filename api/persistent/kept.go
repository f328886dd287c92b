package persistent

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// KeptReason is why data that no PVC uses is kept. The values are stored, and "troupe volume ls" shows them.
type KeptReason string

// The reasons.
const (
	PVCDeleted         KeptReason = "PVCDeleted"
	ReplacedByRestore  KeptReason = "ReplacedByRestore"
	ReplacedByImport   KeptReason = "ReplacedByImport"
	ReplacedByFailover KeptReason = "ReplacedByFailover"
	ReplacedByAdoption KeptReason = "ReplacedByAdoption"
	ReplacedByUndelete KeptReason = "ReplacedByUndelete"
	// Replaced is for replaced data without a record of the operation.
	Replaced KeptReason = "Replaced"
	// StandbyCopy is a standby copy that was given up, although it may have had newer data than its volume.
	StandbyCopy KeptReason = "StandbyCopy"
	// OldConfiguration is the previous copy of a directory that a Compose project mounts read-only.
	OldConfiguration KeptReason = "OldConfiguration"
	// ContainerFiles are the changed files of a container that Troupe has replaced. They never were a PVC's data.
	ContainerFiles KeptReason = "ContainerFiles"
)

// CopyRecordAnnotation of a PVC describes its last copy of a directory that a Compose project mounts read-only.
const CopyRecordAnnotation = "compose.troupe.sh/copy"

// Kept records when and why data stopped being a PVC's data.
type Kept struct {
	Reason KeptReason `json:"reason"`
	Time   time.Time  `json:"time"`
}

// FormerDisk is a replaced disk that is about to become a released volume.
type FormerDisk struct {
	Place
	Kept Kept `json:"kept,omitzero"`
}

// FormerPrefix begins the name of a volume that was created for a [FormerDisk].
const FormerPrefix = "former-"

// ContainerFilesPrefix begins the name of a volume that was created for [ContainerFiles], and that of its disk.
const ContainerFilesPrefix = "files-"

// Undeletion records which deletion an undelete has undone.
type Undeletion struct {
	Deleted      time.Time `json:"deleted"`
	NamespaceUID types.UID `json:"namespaceUID,omitempty"` // in which the PVC was deleted
}

// Handover records that a released volume has given its disk to the undelete job of another volume.
type Handover struct {
	Place  Place  `json:"place"`
	Volume string `json:"volume"`
	Job    string `json:"job"`
}

// KeptOf returns when and why the data of a volume without a PVC was kept. now is used until the volume is released.
func KeptOf(v *corev1.PersistentVolume, s Status, now time.Time) Kept {
	if s.Kept.Reason != "" {
		return s.Kept
	}
	// A volume that has been bound has the UID of its namespace.
	if strings.HasPrefix(v.Name, FormerPrefix) && s.NamespaceUID == "" {
		return Kept{Reason: Replaced, Time: v.CreationTimestamp.Time}
	}
	if strings.HasPrefix(v.Name, ContainerFilesPrefix) && s.NamespaceUID == "" { // an older leader has rewritten the status
		return Kept{Reason: ContainerFiles, Time: v.CreationTimestamp.Time}
	}
	if released := v.Status.LastPhaseTransitionTime; released != nil && v.Status.Phase != corev1.VolumeBound {
		return Kept{Reason: PVCDeleted, Time: released.Time}
	}
	return Kept{Reason: PVCDeleted, Time: now}
}

// IsOfEarlierNamespace reports whether a volume's PVC was in a namespace that no longer exists. current is the present
// namespace of that name, or nil. It may be another team's, so only administrators have access to such a volume.
func IsOfEarlierNamespace(v *corev1.PersistentVolume, s Status, current *corev1.Namespace) bool {
	switch {
	case current == nil:
		return true
	case s.NamespaceUID != "":
		return s.NamespaceUID != current.UID
	case strings.HasPrefix(v.Name, ContainerFilesPrefix): // it can be newer than a namespace that has replaced its own
		return true
	}
	return v.CreationTimestamp.Before(&current.CreationTimestamp)
}

// ClaimFor returns a PVC for the data of a released volume. Under its original name, it has its labels and annotations.
func ClaimFor(v *corev1.PersistentVolume, s Status, namespace, name string) *corev1.PersistentVolumeClaim {
	claim := NewClaim(namespace, name, &v.Spec.StorageClassName, *v.Spec.Capacity.Storage())
	claim.Spec.AccessModes, claim.Spec.VolumeName = v.Spec.AccessModes, v.Name
	if ClaimOf(v) == namespace+"/"+name {
		claim.Labels, claim.Annotations = s.Labels, s.Annotations
	}
	return claim
}

// IsClaimedBy reports whether a volume is bound to claim, or is about to be. claim is the PVC that has the name in the
// volume's claimRef, or nil.
func IsClaimedBy(v *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) bool {
	if claim == nil {
		return false
	}
	if uid := v.Spec.ClaimRef.UID; uid != "" {
		return uid == claim.UID
	}
	return claim.Spec.VolumeName == "" || claim.Spec.VolumeName == v.Name
}

// UndeleteCommand returns the command that recovers what args select in a namespace.
func UndeleteCommand(namespace string, args ...string) string {
	return "troupe volume undelete -n " + namespace + " " + strings.Join(args, " ")
}
