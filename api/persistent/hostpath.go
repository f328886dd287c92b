package persistent

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/messages"
)

// A host path is backed up and restored like a volume if a PersistentVolume records it. Only an administrator can
// write such a record. It is not [Ours], so nothing deletes, moves or copies its files. It is reserved for a name that
// no PVC can have, under which a repository holds its backups.

const (
	// HostPathAnnotation has the [HostPath] of a record.
	HostPathAnnotation = "troupe.sh/host-path"

	hostPathPrefix = "_"
	recordPrefix   = "host-path-"
	hostPathDisk   = "host-path" // in place of a disk's ID
)

// HostPath is a directory on a node, or some files in it, that belongs to a Compose project.
type HostPath struct {
	Project string `json:"project"`
	// These fields are those of [messages.HostPath].
	Base   string   `json:"base"`
	Path   string   `json:"path"`
	Files  []string `json:"files,omitempty"`
	Except []string `json:"except,omitempty"`

	Mounts         []string `json:"mounts,omitempty"`         // the sources of its bind mounts, as pods name them
	Requested      bool     `json:"requested,omitempty"`      // a mount has a backup schedule of its own
	HoldsAgentData bool     `json:"holdsAgentData,omitempty"` // the node's data directory is below it
}

// Root returns the absolute path of the directory.
func (h *HostPath) Root() string { return path.Join(h.Base, h.Path) }

// String names the host path in messages.
func (h *HostPath) String() string {
	switch len(h.Files) {
	case 0:
		return h.Root()
	case 1:
		return path.Join(h.Root(), h.Files[0])
	}
	return path.Join(h.Root(), "{"+strings.Join(h.Files, ",")+"}")
}

// Contains reports whether the file at an absolute path is part of the backups.
func (h *HostPath) Contains(file string) bool {
	below := func(relative string) bool { return PathContains(path.Join(h.Root(), relative), file) }
	if len(h.Files) > 0 {
		return slices.ContainsFunc(h.Files, below)
	}
	return below(".") && !slices.ContainsFunc(h.Except, below)
}

// Message returns the host path for a call to its node. claim is its NAMESPACE/NAME.
func (h *HostPath) Message(claim string) *messages.HostPath {
	return &messages.HostPath{Claim: claim, Base: h.Base, Path: h.Path, Files: h.Files, Except: h.Except}
}

// IsMountedBy reports whether p mounts a part of h, and whether it can write there.
func (h *HostPath) IsMountedBy(p *corev1.Pod) (mounted, writable bool) {
	for source, isWritable := range HostPathsOf(&p.Spec) {
		overlaps := func(own string) bool { return PathContains(own, source) || PathContains(source, own) }
		if slices.ContainsFunc(h.Mounts, overlaps) {
			mounted, writable = true, writable || isWritable
		}
	}
	return mounted, writable
}

// HostPathsOf maps the host paths that a pod's containers mount to whether any of them can write there.
func HostPathsOf(pod *corev1.PodSpec) map[string]bool {
	all := map[string]bool{}
	for _, c := range slices.Concat(pod.InitContainers, pod.Containers) {
		for _, m := range c.VolumeMounts {
			i := slices.IndexFunc(pod.Volumes, func(v corev1.Volume) bool { return v.Name == m.Name && v.HostPath != nil })
			if i >= 0 {
				source := path.Clean(pod.Volumes[i].HostPath.Path)
				all[source] = all[source] || !m.ReadOnly
			}
		}
	}
	return all
}

// PathContains reports whether file is directory or is below it. Both paths must be clean.
func PathContains(directory, file string) bool {
	return strings.HasPrefix(file+"/", strings.TrimSuffix(directory, "/")+"/")
}

// HostPathName returns the name that takes the place of a PVC's. id must be valid in the name of an object.
func HostPathName(project, id string) string { return hostPathPrefix + project + "." + id }

// IsHostPathName reports whether name is a result of [HostPathName].
func IsHostPathName(name string) bool { return strings.HasPrefix(name, hostPathPrefix) }

// IsHostPathRecord reports whether a PersistentVolume with this name can be a record. No update turns another volume
// into one.
func IsHostPathRecord(volume string) bool { return strings.HasPrefix(volume, recordPrefix) }

// HostPathOf returns the host path that v records, or nil.
func HostPathOf(v *corev1.PersistentVolume) *HostPath {
	h := &HostPath{}
	isRecord := IsHostPathRecord(v.Name) && v.Spec.ClaimRef != nil && IsHostPathName(v.Spec.ClaimRef.Name) && !Ours(v)
	if !isRecord || json.Unmarshal([]byte(v.Annotations[HostPathAnnotation]), h) != nil {
		return nil
	}
	return h
}

// SetHostPath stores h in its record.
func SetHostPath(v *corev1.PersistentVolume, h *HostPath) { annotate(v, HostPathAnnotation, h) }

// NewHostPathRecord returns the record of a host path on node. It is deleted with the namespace. Its name differs on
// another node and in a later namespace, whose scheduled backups therefore expire none of this one's.
func NewHostPathRecord(namespace *corev1.Namespace, name, node string) *corev1.PersistentVolume {
	hash := sha256.Sum256([]byte(string(namespace.UID) + "/" + name + "/" + node))
	v := &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{
			Name:            fmt.Sprintf("%s%x", recordPrefix, hash[:8]),
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Namespace", Name: namespace.Name, UID: namespace.UID}},
		},
		Spec: corev1.PersistentVolumeSpec{
			Capacity:                      corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1")},
			AccessModes:                   []corev1.PersistentVolumeAccessMode{corev1.ReadOnlyMany},
			PersistentVolumeReclaimPolicy: corev1.PersistentVolumeReclaimRetain,
			ClaimRef:                      &corev1.ObjectReference{Namespace: namespace.Name, Name: name},
			PersistentVolumeSource:        corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: "/nonexistent"}},
		},
	}
	return With(v, Status{Place: Place{Node: node, Disk: hostPathDisk}})
}
