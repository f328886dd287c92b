package volume

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/kubernetes/pkg/securitycontext"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/pod"
	"github.com/troupe-sh/troupe/runtime/volume/health"
)

// firstWriteWithin is how long a mounted PVC can stay empty without being reported.
const firstWriteWithin = time.Minute

// Writer is a pod that has mounted a PVC or a hostPath volume for writing.
type Writer struct {
	Pod api.Key
	UID types.UID

	claim     string  // the PVC's name, or ""
	path      string  // of the volume on the host
	users     []int64 // the result of writingUsers
	hostPath  string  // the name of a hostPath volume
	dataPath  string  // the mount path at which a long-running pod is expected to store data, or ""
	mountedAt time.Time

	rejectsFSGroup bool // see [health.Volume]
}

// ClaimFault is a fault of a PVC's volume or a hostPath volume on this node.
type ClaimFault struct {
	*health.Fault
	Claim    api.Key
	HostPath string // the name of the volume, if there is no Claim
	Writers  []Writer
}

// recordWriters remembers the volumes that p has mounted for writing, for [Storage.Faults].
func (s *Storage) recordWriters(p *corev1.Pod, mounts pod.VolumePaths) {
	var writers []Writer
	since := time.Now()
	if earlier, ok := s.writers.Load(p.UID); ok {
		since = earlier.([]Writer)[0].mountedAt // the same in all of a pod's entries
	}
	for _, v := range p.Spec.Volumes {
		claim, m := api.ClaimOf(p, &v), mounts[v.Name]
		isClaimOrHostPath := claim != "" || v.HostPath != nil
		mountedWritable := m.Path != "" && !m.ReadOnly
		if !isClaimOrHostPath || !mountedWritable {
			continue
		}
		w := Writer{Pod: api.KeyOf(p), UID: p.UID, claim: claim, path: m.Path, users: writingUsers(p, v.Name), mountedAt: since}
		w.rejectsFSGroup = p.Annotations[dockercompat.FillAnnotation] != ""
		switch {
		case len(w.users) == 0: // no container writes
			continue
		case v.HostPath != nil && slices.Contains(w.users, 0): // only its permissions would be checked, and root has them
			continue
		case v.HostPath != nil:
			w.hostPath = v.Name
		case v.PersistentVolumeClaim != nil && p.Spec.RestartPolicy == corev1.RestartPolicyAlways:
			used, _ := mountsAndDevices(p, v)
			w.dataPath = used[len(used)-1].MountPath // those of init containers come first
		}
		writers = append(writers, w)
	}
	if len(writers) > 0 {
		s.writers.Store(p.UID, writers)
	}
}

// writingUsers returns a user ID for each writable mount of a volume. It is 0 if the pod's spec
// does not determine the access to the volume's root directory.
func writingUsers(p *corev1.Pod, volume string) (users []int64) {
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		for _, m := range c.VolumeMounts {
			if m.Name != volume || m.ReadOnly {
				continue
			}
			user, _ := securitycontext.DetermineEffectiveRunAsUser(p, &c)
			if m.SubPath != "" || m.SubPathExpr != "" || !ptr.Deref(p.Spec.HostUsers, true) {
				user = nil
			}
			users = append(users, ptr.Deref(user, 0))
		}
	}
	return users
}

// Faults checks the volumes that pods have mounted for writing. It returns in time even if a mount hangs.
func (s *Storage) Faults() []ClaimFault {
	var faults []ClaimFault
	var volumes []health.Volume // volumes[i] belongs to faults[i]
	byClaim := map[api.Key][]Writer{}
	for _, writers := range s.writers.Range {
		for _, w := range writers.([]Writer) {
			if w.hostPath != "" {
				faults = append(faults, ClaimFault{HostPath: w.hostPath, Writers: []Writer{w}})
				volumes = append(volumes, health.Volume{Path: w.path, Users: w.users, HostPath: true})
				continue
			}
			claim := api.Key{Resource: api.Claims, Namespace: w.Pod.Namespace, Name: w.claim}
			byClaim[claim] = append(byClaim[claim], w)
		}
	}
	for claim, writers := range byClaim {
		slices.SortFunc(writers, func(a, b Writer) int { return cmp.Compare(a.UID, b.UID) }) // always probe the same mount
		v := health.Volume{Path: writers[0].path}
		for _, w := range writers {
			v.Users = append(v.Users, w.users...)
			v.RejectsFSGroup = v.RejectsFSGroup || w.rejectsFSGroup
			if time.Since(w.mountedAt) >= firstWriteWithin {
				v.DataPath = cmp.Or(v.DataPath, w.dataPath)
			}
		}
		if id, ok := s.Disks.Of(disk.User{Pod: writers[0].UID, Claim: claim.Name}); ok { // a built-in volume
			v.Own = true
			v.HostDir = func() string { return s.Disks.GrowsIn(id) }
		}
		faults = append(faults, ClaimFault{Claim: claim, Writers: writers})
		volumes = append(volumes, v)
	}
	for i, fault := range s.checker.Check(volumes) {
		faults[i].Fault = fault
	}
	return slices.DeleteFunc(faults, func(c ClaimFault) bool { return c.Fault == nil })
}
