package mounter

import (
	"maps"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/kubernetes/pkg/kubelet/volumemanager"
	"k8s.io/kubernetes/pkg/volume"
	volumeutil "k8s.io/kubernetes/pkg/volume/util"
	volumetypes "k8s.io/kubernetes/pkg/volume/util/types"

	"github.com/troupe-sh/troupe/api"
)

// unstaging follows the volumes of dropped pods until they are unstaged. The volume manager does that in the
// background, and reports it only by a volume's unique name, which derives from its PersistentVolume.
type unstaging struct {
	plugins *volume.VolumePluginMgr
	manager volumemanager.VolumeManager
	pods    *pods

	mu      sync.Mutex
	bound   map[types.NamespacedName]*corev1.PersistentVolume // by PVC
	dropped []droppedPod
}

type droppedPod struct {
	pod     *corev1.Pod
	volumes sets.Set[corev1.UniqueVolumeName]
}

func newUnstaging(plugins *volume.VolumePluginMgr, pods *pods) *unstaging {
	return &unstaging{plugins: plugins, pods: pods, bound: map[types.NamespacedName]*corev1.PersistentVolume{}}
}

// found records a PersistentVolume that the manager has read.
func (u *unstaging) found(pv *corev1.PersistentVolume) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if ref := pv.Spec.ClaimRef; ref != nil {
		u.bound[types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}] = pv
	}
}

// foundAllMounted reports whether the manager has read the PersistentVolume of every mounted PVC.
func (u *unstaging) foundAllMounted() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return !slices.ContainsFunc(u.pods.mountedClaims(), func(claim types.NamespacedName) bool { return u.bound[claim] == nil })
}

// drop removes a pod from those that need volumes, and follows its volumes.
func (u *unstaging) drop(uid types.UID) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.prune()
	if p, ok := u.pods.GetPodByUID(uid); ok {
		u.dropped = append(u.dropped, droppedPod{p, u.volumesOf(p)})
	}
	return u.pods.drop(uid)
}

// pending returns the names of the dropped pods whose volumes are still mounted or staged.
func (u *unstaging) pending() (names []string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.prune()
	for _, d := range u.dropped {
		names = append(names, d.pod.Namespace+"/"+d.pod.Name)
	}
	return names
}

// abandon stops following the pending pods.
func (u *unstaging) abandon() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.dropped = nil
}

// prune forgets unused PVCs, and the pods whose volumes are all unstaged or in use by other pods. The caller holds u.mu.
func (u *unstaging) prune() {
	needed, claims := sets.New[corev1.UniqueVolumeName](), sets.New[types.NamespacedName]()
	for _, p := range u.pods.GetPods() {
		maps.Copy(needed, u.volumesOf(p))
		for _, v := range p.Spec.Volumes {
			claims.Insert(claimName(p, v))
		}
	}
	maps.DeleteFunc(u.bound, func(claim types.NamespacedName, _ *corev1.PersistentVolume) bool { return !claims.Has(claim) })
	u.dropped = slices.DeleteFunc(u.dropped, func(d droppedPod) bool {
		// For the manager, a volume is attached until it is unstaged, even if it requires no attachment.
		staged := slices.ContainsFunc(d.volumes.Difference(needed).UnsortedList(), u.manager.VolumeIsAttached)
		return !staged && !u.manager.HasPossiblyMountedVolumesForPod(volumetypes.UniquePodName(d.pod.UID))
	})
}

// volumesOf returns the unique names of p's volumes. A volume without one is not staged. The caller holds u.mu.
func (u *unstaging) volumesOf(p *corev1.Pod) sets.Set[corev1.UniqueVolumeName] {
	names := sets.New[corev1.UniqueVolumeName]()
	for _, v := range p.Spec.Volumes {
		spec := volume.NewSpecFromVolume(&v)
		if pv := u.bound[claimName(p, v)]; pv != nil {
			spec = &volume.Spec{PersistentVolume: pv}
		}
		plugin, err := u.plugins.FindPluginBySpec(spec)
		if err != nil {
			continue
		}
		if name, err := volumeutil.GetUniqueVolumeNameFromSpec(plugin, spec); err == nil {
			names.Insert(name)
		}
	}
	return names
}

func claimName(p *corev1.Pod, v corev1.Volume) types.NamespacedName {
	return types.NamespacedName{Namespace: p.Namespace, Name: api.ClaimOf(p, &v)}
}
