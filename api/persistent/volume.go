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
)

// The names by which Troupe's own volumes are known.
const (
	Provisioner  = "troupe.sh/local"
	DefaultClass = "local"
	// Finalizer holds a volume until its disks are gone, and a claim while its disk is made.
	Finalizer = "troupe.sh/disks"
	// StatusAnnotation has a volume's [Status], which its actor writes.
	StatusAnnotation = "troupe.sh/volume"
	// RequestAnnotation has the [Request] that a volume has not carried out yet.
	RequestAnnotation = "troupe.sh/request"
	// RefusedAnnotation names the machines, with commas, that could not make a claim's disk.
	RefusedAnnotation = "troupe.sh/refused-by"

	provisionedByAnnotation = "pv.kubernetes.io/provisioned-by"
)

// The StorageClass parameters and PVC annotations that [Status] reads. Package volumepolicy has the rest.
const (
	FailoverAfterParameter = "failoverAfter"
	BackupToParameter      = "backupTo"
	BackupToAnnotation     = "troupe.sh/backup-to"
)

// Place is a disk: one instance of a volume's data. An ID is never used again, so
// a disk that was left behind cannot be taken for the one that counts.
type Place struct {
	Node string `json:"node"`
	Disk string `json:"disk"`
	Path string `json:"path,omitempty"` // once it is made
	Live bool   `json:"live,omitempty"` // of waste: it goes though a pod has had it
	// Superseded is set for a replaced standby copy, to the generation of its replacement.
	Superseded uint64 `json:"superseded,omitempty"`
}

// Status is all that has to be known of a volume.
type Status struct {
	// Place is the disk that counts; it has no ID until a first restore has ended.
	Place
	Parameters map[string]string `json:"parameters,omitempty"` // of its class when it was made
	// Labels and Annotations are its claim's, for the time after that.
	Labels      map[string]string `json:"labels,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`

	Copy      Place     `json:"copy,omitzero"`   // the warm one
	Copied    time.Time `json:"copied,omitzero"` // the moment that it is of; zero: it is not whole yet
	BackedUp  time.Time `json:"backedUp,omitzero"`
	Scheduled time.Time `json:"scheduled,omitzero"` // when the last backup by schedule ended

	CopyTook    time.Duration `json:"copyTook,omitempty"`   // the duration of the last update of Copy
	Generation  uint64        `json:"generation,omitempty"` // of Copy: a disk with a lower one was rolled back
	CopyNewer   bool          `json:"copyNewer,omitempty"`  // the disk was rolled back, so Copy must not be overwritten
	Replacement Place         `json:"replacement,omitzero"` // becomes Copy once it is complete
	Fenced      bool          `json:"fenced,omitempty"`     // the PVC requests automatic failover, and no unfenced pod is left

	Backups []BackupRecord `json:"backups,omitempty"` // read it by [Status.LastBackups]
	// BackupError is the error of the last backup to the repository of the schedule.
	BackupError string `json:"backupError,omitempty"`
	// Rescheduled is when the backup schedule or its repository last changed. No backup was due earlier.
	Rescheduled time.Time `json:"rescheduled,omitzero"`

	Job     *Job      `json:"job,omitempty"`     // the request under way
	Outcome *Outcome  `json:"outcome,omitempty"` // of the one before
	Former  []Place   `json:"former,omitempty"`  // may have what the disk that counts has not: to become released volumes
	Waste   []Place   `json:"waste,omitempty"`   // to be removed
	Trouble string    `json:"trouble,omitempty"` // the reason of the event about what keeps failing
	Trimmed time.Time `json:"trimmed,omitzero"`  // after its release; so its machine was there then

	Retention Retention `json:"retention,omitzero"`
}

// Retention is how long a released volume has been kept. It adds up the running time of leaders,
// because a difference of dates would expire the volume when a clock is wrong.
type Retention struct {
	Elapsed time.Duration `json:"elapsed"`
	AsOf    time.Time     `json:"asOf"`
}

// FailsOver reports whether automatic failover is active. Only at-most-once pods can then use the volume.
func (s Status) FailsOver() bool { return s.Fenced || s.Parameters[FailoverAfterParameter] != "" }

// Held tells whether no pod may use the volume now.
func (s Status) Held() bool { return s.Disk == "" || s.Job != nil && !s.Job.Stopped.IsZero() }

// Places returns every disk that the volume refers to.
func (s Status) Places() []Place {
	all := slices.Concat([]Place{s.Place, s.Copy, s.Replacement}, s.Former, s.Waste)
	if s.Job != nil {
		all = append(all, s.Job.Next)
	}
	return all
}

// Verb is what can be asked of a volume.
type Verb string

// The verbs.
const (
	BackUp   Verb = "backup"
	Restore  Verb = "restore"
	Move     Verb = "move"
	FailOver Verb = "failover"
	Adopt    Verb = "adopt"
	Import   Verb = "import"
)

// Replaces reports whether v gives a volume data that does not derive from its current disk.
func (v Verb) Replaces() bool { return v == Restore || v == Adopt || v == Import }

// Request is what an operator asks of a volume.
type Request struct {
	ID         string `json:"id"`
	Verb       Verb   `json:"verb"`
	Node       string `json:"node,omitempty"` // to move or restore it to
	Disk       string `json:"disk,omitempty"` // on Node, to adopt
	Repository string `json:"repository,omitempty"`
	Of         string `json:"of,omitempty"` // NAMESPACE/NAME, whose backup is restored
	Backup     string `json:"backup,omitempty"`
	Keep       int32  `json:"keep,omitempty"`
	Force      bool   `json:"force,omitempty"` // fail over though the machine answers
	Upload     Upload `json:"upload,omitzero"` // of an import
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

// Job is how far a request has come.
type Job struct {
	Request
	Began   time.Time `json:"began"`
	Next    Place     `json:"next,omitzero"`    // is to count afterwards
	Filled  bool      `json:"filled,omitempty"` // as far as that can be done while pods run
	Stopped time.Time `json:"stopped,omitzero"` // when they were told to end
	Figures Figures   `json:"figures,omitzero"`
	Checked bool      `json:"checked,omitempty"` // whether the current disk exists
	Missing bool      `json:"missing,omitempty"` // its node does not have it
}

// Figures are what was measured of a request.
type Figures struct {
	Backup string        `json:"backup,omitempty"`
	Moment time.Time     `json:"moment,omitzero"` // that the data is of
	Bytes  int64         `json:"bytes,omitempty"`
	Sent   int64         `json:"sent,omitempty"`
	Took   time.Duration `json:"took,omitempty"`
	Paused time.Duration `json:"paused,omitempty"` // no pod could write for so long
}

// Outcome is how a request ended.
type Outcome struct {
	ID    string `json:"id"`
	Error string `json:"error,omitempty"`
	Figures
}

// Ours tells a volume that Troupe itself has made.
func Ours(v *corev1.PersistentVolume) bool {
	return v.Annotations[provisionedByAnnotation] == Provisioner
}

// StatusOf reads that of one of ours.
func StatusOf(v *corev1.PersistentVolume) (s Status, err error) {
	if err := json.Unmarshal([]byte(v.Annotations[StatusAnnotation]), &s); err != nil {
		return Status{}, fmt.Errorf("the annotation %s of volume %s cannot be parsed (%w): restore the value that \"troupe history pv %s\" shows", StatusAnnotation, v.Name, err, v.Name)
	}
	return s, nil
}

// RequestOf is what a volume is asked; nil: nothing. What cannot be read has no verb.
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

// Ask puts a request into v.
func Ask(v *corev1.PersistentVolume, r Request) { annotate(v, RequestAnnotation, r) }

// With is v with another status.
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
	text, _ := json.Marshal(value) // texts, numbers and times
	metav1.SetMetaDataAnnotation(&v.ObjectMeta, key, string(text))
}

// New is the volume for a claim.
func New(name string, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, s Status) *corev1.PersistentVolume {
	v := &corev1.PersistentVolume{
		ObjectMeta: Meta(name),
		Spec: corev1.PersistentVolumeSpec{
			Capacity:    corev1.ResourceList{corev1.ResourceStorage: *claim.Spec.Resources.Requests.Storage()},
			AccessModes: claim.Spec.AccessModes, StorageClassName: class.Name, PersistentVolumeReclaimPolicy: *class.ReclaimPolicy,
			ClaimRef: &corev1.ObjectReference{APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID},
		},
	}
	v.Spec.Local = &corev1.LocalVolumeSource{Path: "/nonexistent"} // until its disk is made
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

// Meta is that of a new volume of ours.
func Meta(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{
		Name: name, Annotations: map[string]string{provisionedByAnnotation: Provisioner},
		Finalizers: []string{"kubernetes.io/pv-protection", Finalizer},
	}
}

// ClaimOf is NAMESPACE/NAME of the claim that a volume has or had.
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
