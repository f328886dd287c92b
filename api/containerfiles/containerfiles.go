// Package containerfiles defines how the changed files of a lasting container outlive its pod. Such a container has
// the annotation troupe.sh/keep-files or troupe.sh/keep-volumes, like every container of Compose.
//
//  1. Before a node removes a pod's containers, it asks [AreKept], and moves the files to a new disk.
//  2. The node lists that disk in the [Annotation] of its Node.
//  3. The leader creates a released PersistentVolume for the disk, as if a PVC had been deleted.
//  4. That volume's actor trims the disk, and the node then drops it from the annotation.
package containerfiles

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/persistent"
)

// Annotation of a Node lists the [Record] of each disk that may still lack a PersistentVolume.
const Annotation = "troupe.sh/kept-files"

// Discarded is the condition of a pod whose files are deleted, because it was evicted for their disk space.
const Discarded corev1.PodConditionType = "FilesDiscarded"

// maxRecords bounds the annotation. Further disks follow when these have their volumes.
const maxRecords = 50

// AreKept reports whether the changed files of a pod's containers are kept when the node removes them. They are, unless
// the user has asked for the removal or the pod has finished its work. p is the last state that the node has seen, and
// gone means that its object was removed since. p is nil if the node finds only the containers.
func AreKept(p *corev1.Pod, gone bool) bool {
	switch {
	case p == nil:
		return true
	case !dockercompat.HoldsData(p.Annotations), hasCondition(p, Discarded):
		return false
	case hasCondition(p, corev1.DisruptionTarget), p.Status.Reason != "": // as for an eviction or a rejection by the node
		return true
	}
	// Troupe removes the pods of an unreachable node without a graceful deletion.
	return gone && p.DeletionTimestamp == nil
}

func hasCondition(p *corev1.Pod, kind corev1.PodConditionType) bool {
	return slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == kind && c.Status == corev1.ConditionTrue
	})
}

// Record describes a disk with the files of one container.
type Record struct {
	Disk       string    `json:"disk"`
	Path       string    `json:"path"`
	Size       int64     `json:"size"`
	Namespace  string    `json:"namespace"`
	Pod        string    `json:"pod"`
	PodUID     types.UID `json:"podUID"`
	PodCreated time.Time `json:"podCreated"` // tells the pod's namespace from a later one of the same name
	Container  string    `json:"container"`
}

// ClaimName returns the name under which users find the files, in place of a PVC's name.
func (r Record) ClaimName() string {
	const maxPodName = 189 // leaves space for a container's name
	return strings.TrimRight(r.Pod[:min(len(r.Pod), maxPodName)], ".-") + "." + r.Container
}

var diskID = regexp.MustCompile("^" + persistent.ContainerFilesPrefix + "[0-9a-f]{24}$")

// DiskID returns the ID of the disk for a container. The time sets apart the containers of a pod that a snapshot has
// brought back.
func DiskID(containerID string, created time.Time) string {
	return fmt.Sprintf("%s%.12x", persistent.ContainerFilesPrefix, sha256.Sum256(fmt.Append(nil, containerID, "@", created.UnixNano())))
}

// Encode returns the value of the [Annotation], which is empty without records.
func Encode(records []Record) string {
	if len(records) == 0 {
		return ""
	}
	text, _ := json.Marshal(records[:min(len(records), maxRecords)]) // cannot fail for these times
	return string(text)
}

// RecordsOf returns the valid records in the [Annotation] of a Node. None of them can name the disk of a PVC.
func RecordsOf(n *corev1.Node) (records []Record) {
	text, ok := n.Annotations[Annotation]
	if !ok || json.Unmarshal([]byte(text), &records) != nil {
		return nil
	}
	records = records[:min(len(records), maxRecords)]
	return slices.DeleteFunc(records, func(r Record) bool { return !r.isValid() })
}

func (r Record) isValid() bool {
	problems := slices.Concat(validation.IsDNS1123Label(r.Namespace), validation.IsDNS1123Subdomain(r.Pod), validation.IsDNS1123Label(r.Container))
	return diskID.MatchString(r.Disk) && len(problems) == 0
}
