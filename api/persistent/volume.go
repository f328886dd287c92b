// Package persistent defines how API objects describe Troupe's built-in volumes: the location of
// the data, requested operations, and backup repositories. The SDK imports it, so its only
// libraries are Kubernetes' API types.
package persistent

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// The names that Troupe's built-in volumes use in API objects.
const (
	Provisioner  = "troupe.sh/local"
	DefaultClass = "local"
	// Finalizer keeps a PersistentVolume until its disks are deleted, and a PVC while its disk is being created.
	Finalizer = "troupe.sh/disks"
	// StatusAnnotation has a volume's [Status], which its actor writes.
	StatusAnnotation = "troupe.sh/volume"
	// RequestAnnotation holds a volume's pending [Request].
	RequestAnnotation = "troupe.sh/request"
	// RefusedAnnotation is a comma-separated list of the nodes that could not create a PVC's disk.
	RefusedAnnotation = "troupe.sh/refused-by"

	provisionedByAnnotation = "pv.kubernetes.io/provisioned-by"
)

// The StorageClass parameters and PVC annotations that [Status] reads. Package volumepolicy has the rest.
const (
	FailoverAfterParameter = "failoverAfter"
	BackupToParameter      = "backupTo"
	BackupToAnnotation     = "troupe.sh/backup-to"
)

// Place identifies a disk: one instance of a volume's data. Disk IDs are never reused, so a stale disk cannot be
// mistaken for the current one.
type Place struct {
	Node string `json:"node"`
	Disk string `json:"disk"`
	Path string `json:"path,omitempty"` // set once the disk exists
	Live bool   `json:"live,omitempty"` // in Status.Waste: delete the disk even though a pod has used it
	// Superseded is set for a replaced standby copy, to the generation of its replacement.
	Superseded uint64 `json:"superseded,omitempty"`
}

// Status is the persistent state of a volume.
type Status struct {
	// Place is the current disk. A volume that is created by a restore has no disk ID until the restore completes.
	Place
	Parameters map[string]string `json:"parameters,omitempty"` // of the StorageClass, when the volume was created
	// Labels and Annotations are copied from the PVC, so that they outlive it.
	Labels      map[string]string `json:"labels,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
	// NamespaceUID tells the PVC's namespace from a later one of the same name.
	NamespaceUID types.UID `json:"namespaceUID,omitempty"`

	Copy      Place     `json:"copy,omitzero"`   // the standby copy
	Copied    time.Time `json:"copied,omitzero"` // the point in time of Copy's data; zero while it is incomplete
	BackedUp  time.Time `json:"backedUp,omitzero"`
	Scheduled time.Time `json:"scheduled,omitzero"` // when the last scheduled backup finished

	CopyTook    time.Duration `json:"copyTook,omitempty"`   // the duration of the last update of Copy
	Generation  uint64        `json:"generation,omitempty"` // of Copy: a disk with a lower one was rolled back
	CopyNewer   bool          `json:"copyNewer,omitempty"`  // the disk was rolled back, so Copy must not be overwritten
	LastCopy    LastCopy      `json:"lastCopy,omitempty"`   // whether Copy has the writes from before a planned stop
	Replacement Place         `json:"replacement,omitzero"` // becomes Copy once it is complete
	Fenced      bool          `json:"fenced,omitempty"`     // the PVC requests automatic failover, and only at-most-once pods still use it

	Backups []BackupRecord `json:"backups,omitempty"` // read it by [Status.LastBackups]
	// DefaultRepository is the repository that the leader has chosen for volumes that name none. It is empty while the
	// cluster has no such repository.
	DefaultRepository string `json:"defaultRepository,omitempty"`
	// BackupError is the error of the last backup to the repository of the schedule.
	BackupError string `json:"backupError,omitempty"`
	// Rescheduled is when the backup schedule or its repository last changed. No backup was due earlier.
	Rescheduled time.Time `json:"rescheduled,omitzero"`

	Origin Origin `json:"origin,omitzero"`

	Job     *Job         `json:"job,omitempty"`     // the request in progress
	Outcome *Outcome     `json:"outcome,omitempty"` // of the previous request
	Former  []FormerDisk `json:"former,omitempty"`  // disks that may hold data that the current one lacks; they become released volumes
	Waste   []Place      `json:"waste,omitempty"`   // disks to delete
	Trouble string       `json:"trouble,omitempty"` // the Event reason of a persistent failure
	Trimmed time.Time    `json:"trimmed,omitzero"`  // when the released volume was trimmed, which shows that its node was up

	Retention Retention  `json:"retention,omitzero"`
	Kept      Kept       `json:"kept,omitzero"`      // read it by [KeptOf]
	Undeleted Undeletion `json:"undeleted,omitzero"` // set if an undelete has given the PVC its data
	Handover  Handover   `json:"handover,omitzero"`
}

// Retention is how long a released volume has been kept. It adds up the running time of leaders,
// because a difference of dates would expire the volume when a clock is wrong.
type Retention struct {
	Elapsed time.Duration `json:"elapsed"`
	AsOf    time.Time     `json:"asOf"`
}

// FailsOver reports whether automatic failover is active. Only at-most-once pods can then use the volume.
func (s Status) FailsOver() bool { return s.Fenced || s.Parameters[FailoverAfterParameter] != "" }

// Held reports whether pods are currently barred from using the volume.
func (s Status) Held() bool { return s.Disk == "" || s.Job != nil && !s.Job.Stopped.IsZero() }

// Places returns every disk that the volume refers to.
func (s Status) Places() []Place {
	all := slices.Concat([]Place{s.Place, s.Copy, s.Replacement, s.Handover.Place}, s.Waste)
	for _, former := range s.Former {
		all = append(all, former.Place)
	}
	if s.Job != nil {
		all = append(all, s.Job.Next)
	}
	return all
}

// Verb is an operation on a volume.
type Verb string

// The verbs.
const (
	BackUp   Verb = "backup"
	Restore  Verb = "restore"
	Move     Verb = "move"
	FailOver Verb = "failover"
	Adopt    Verb = "adopt"
	Import   Verb = "import"
	Undelete Verb = "undelete"
)

// Replaces reports whether v gives a volume data that does not derive from its current disk.
func (v Verb) Replaces() bool { return v == Restore || v == Adopt || v == Import || v == Undelete }

// Request is an operation that a user has requested on a volume.
type Request struct {
	ID         string `json:"id"`
	Verb       Verb   `json:"verb"`
	Node       string `json:"node,omitempty"`   // the target of a move or restore
	Disk       string `json:"disk,omitempty"`   // on Node, to adopt or undelete
	Volume     string `json:"volume,omitempty"` // the released volume that has Disk, to undelete
	Repository string `json:"repository,omitempty"`
	Of         string `json:"of,omitempty"` // NAMESPACE/NAME of the PVC whose backup is restored
	Backup     string `json:"backup,omitempty"`
	Keep       int32  `json:"keep,omitempty"`
	Force      bool   `json:"force,omitempty"` // fail over even if the node is reachable
	Upload     Upload `json:"upload,omitzero"` // of an import

	OnlyMissing bool `json:"onlyMissing,omitempty"` // restore only those files of a host path that do not exist

	// ClusterBackup marks a part of a backup of the whole cluster, and ClusterKeep is how many of those to keep.
	// Keep stays zero, because an older leader would apply it to scheduled backups too.
	ClusterBackup bool  `json:"clusterBackup,omitempty"`
	ClusterKeep   int32 `json:"clusterKeep,omitempty"`
}

// UploadTimeout is how long an import can go without a renewal before it is abandoned.
const UploadTimeout = 30 * time.Second

// Upload is the state of an import's data. The server that receives the data keeps it up to
// date in the request.
type Upload struct {
	User     string `json:"user,omitempty"`
	Renewals int    `json:"renewals,omitempty"` // grows while the server works on the import
	Complete bool   `json:"complete,omitempty"` // all data is durable on the job's next disk
	Error    string `json:"error,omitempty"`
}

// Job is the progress of a request.
type Job struct {
	Request
	Began   time.Time `json:"began"`
	Next    Place     `json:"next,omitzero"`    // becomes the current disk
	Filled  bool      `json:"filled,omitempty"` // Next has all data that can be copied while pods run
	Stopped time.Time `json:"stopped,omitzero"` // when the pods were told to stop
	Figures Figures   `json:"figures,omitzero"`
	Checked bool      `json:"checked,omitempty"` // whether the current disk exists
	Missing bool      `json:"missing,omitempty"` // its node does not have it

	ImagesFetched bool `json:"imagesFetched,omitempty"` // the target node of a move has the pods' images
}

// Figures are the statistics of a request.
type Figures struct {
	Backup string        `json:"backup,omitempty"`
	Moment time.Time     `json:"moment,omitzero"` // the point in time of the data
	Bytes  int64         `json:"bytes,omitempty"`
	Sent   int64         `json:"sent,omitempty"`
	Took   time.Duration `json:"took,omitempty"`
	Paused time.Duration `json:"paused,omitempty"` // how long pods could not write

	Renamed string `json:"renamed,omitempty"` // where a restore has kept the previous files of a host path
}

// Outcome is how a request ended.
type Outcome struct {
	ID    string `json:"id"`
	Error string `json:"error,omitempty"`
	Figures
}

// Ours reports whether Troupe provisioned v.
func Ours(v *corev1.PersistentVolume) bool {
	return v.Annotations[provisionedByAnnotation] == Provisioner
}

// StatusOf returns the status of a volume that Troupe provisioned.
func StatusOf(v *corev1.PersistentVolume) (s Status, err error) {
	if err := json.Unmarshal([]byte(v.Annotations[StatusAnnotation]), &s); err != nil {
		return Status{}, fmt.Errorf("the annotation %s of volume %s cannot be parsed (%w): restore the value that \"troupe history pv %s\" shows", StatusAnnotation, v.Name, err, v.Name)
	}
	return s, nil
}

// RequestOf returns the pending request of v, or nil. A malformed request is returned with an empty Verb.
func RequestOf(v *corev1.PersistentVolume) *Request {
	text, ok := v.Annotations[RequestAnnotation]
	if !ok {
		return nil
	}
	r := &Request{}
	if json.Unmarshal([]byte(text), r) != nil {
		return &Request{}
	}
	return r
}

// Ask sets the pending request of v.
func Ask(v *corev1.PersistentVolume, r Request) { annotate(v, RequestAnnotation, r) }

// With returns a copy of v with status s, and with the matching path and node affinity.
func With(v *corev1.PersistentVolume, s Status) *corev1.PersistentVolume {
	v = v.DeepCopy()
	annotate(v, StatusAnnotation, s)
	if s.Path != "" {
		v.Spec.Local = &corev1.LocalVolumeSource{Path: s.Path}
	}
	v.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
		MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{s.Node}}},
	}}}}
	return v
}

func annotate(v *corev1.PersistentVolume, key string, value any) {
	text, _ := json.Marshal(value) // cannot fail for strings, numbers and times
	metav1.SetMetaDataAnnotation(&v.ObjectMeta, key, string(text))
}

// New returns the PersistentVolume for a PVC.
func New(name string, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, s Status) *corev1.PersistentVolume {
	v := &corev1.PersistentVolume{
		ObjectMeta: Meta(name),
		Spec: corev1.PersistentVolumeSpec{
			Capacity:    corev1.ResourceList{corev1.ResourceStorage: *claim.Spec.Resources.Requests.Storage()},
			AccessModes: claim.Spec.AccessModes, StorageClassName: class.Name, PersistentVolumeReclaimPolicy: *class.ReclaimPolicy,
			ClaimRef: &corev1.ObjectReference{APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID},
		},
	}
	v.Spec.Local = &corev1.LocalVolumeSource{Path: "/nonexistent"} // until the disk is created
	return With(v, s)
}

// NewClaim returns a PVC for restored or imported data. A nil class selects the default StorageClass.
func NewClaim(namespace, name string, class *string, size resource.Quantity) *corev1.PersistentVolumeClaim {
	return &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}, Spec: corev1.PersistentVolumeClaimSpec{
		AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}, StorageClassName: class,
		Resources: corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: size}},
	}}
}

// IsRetained reports whether a new PVC can be bound to the data of pv.
func IsRetained(pv *corev1.PersistentVolume) bool {
	return pv.DeletionTimestamp == nil && (pv.Status.Phase == corev1.VolumeReleased || pv.Status.Phase == corev1.VolumeAvailable)
}

// Meta returns the metadata of a new built-in volume.
func Meta(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{
		Name: name, Annotations: map[string]string{provisionedByAnnotation: Provisioner},
		Finalizers: []string{"kubernetes.io/pv-protection", Finalizer},
	}
}

// ClaimOf returns NAMESPACE/NAME of the PVC that v is or was bound to.
func ClaimOf(v *corev1.PersistentVolume) string {
	if v.Spec.ClaimRef == nil {
		return ""
	}
	return v.Spec.ClaimRef.Namespace + "/" + v.Spec.ClaimRef.Name
}

// InUseError is the refusal to import into a volume that a pod uses.
func InUseError(pod string) error {
	return fmt.Errorf("pod %s uses the volume: scale its workload to 0 or delete the pod, and import again", pod)
}
