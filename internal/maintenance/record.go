// Package maintenance defines how the maintenance of backups is recorded. A backup location holds one Kopia repository
// for each PVC, and two for the cluster state and its images. The record of a PVC's is on its PersistentVolume, and
// the other two are on the location's Secret.
package maintenance

import (
	"encoding/json"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Annotation holds a list of [Record].
const Annotation = "troupe.sh/backup-maintenance"

// Result is how an attempt ended.
type Result string

// The results.
const (
	Succeeded Result = "Succeeded"
	Skipped   Result = "Skipped"   // the repository's owner or schedule does not allow a run
	Postponed Result = "Postponed" // a node, its clock or a running backup does not allow a run
	Failed    Result = "Failed"
)

// Repository identifies a Kopia repository.
type Repository struct {
	Location string `json:"location"`
	Path     string `json:"path"` // below the location: NAMESPACE/NAME
}

// Record is what the last attempt found.
type Record struct {
	Repository
	Bytes      int64     `json:"bytes"`
	Maintained time.Time `json:"maintained,omitzero"` // by any owner

	Attempted time.Time `json:"attempted"`
	Result    Result    `json:"result"`
	Cause     string    `json:"cause,omitempty"`
	// Repeats counts the consecutive attempts with this result since Maintained. Unlike a difference of dates, it
	// does not grow while the cluster is off, or when a clock is stepped.
	Repeats int `json:"repeats,omitempty"`
}

// RecordsOf returns the records on an object.
func RecordsOf(o metav1.Object) (all []Record) {
	if json.Unmarshal([]byte(o.GetAnnotations()[Annotation]), &all) != nil {
		return nil // the next attempt writes them again
	}
	return all
}

// SetRecords replaces the records on an object.
func SetRecords(o metav1.Object, all []Record) {
	text, _ := json.Marshal(all) // strings, numbers and times
	annotations := o.GetAnnotations()
	if annotations == nil {
		annotations = map[string]string{}
	}
	annotations[Annotation] = string(text)
	o.SetAnnotations(annotations)
}
