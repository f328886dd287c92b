package volume

import (
	"context"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// podLocks coordinates a pod's calls of Mounts with each other, and with Setup and Teardown.
type podLocks struct {
	subPaths sync.Mutex // held while subPaths are bound or removed
	files    sync.Map   // by volume name: *sync.RWMutex, write-locked while the volume's files are replaced
}

func (v *Volumes) locksOf(uid types.UID) *podLocks {
	locks, _ := v.locks.LoadOrStore(uid, new(podLocks))
	return locks.(*podLocks)
}

func (l *podLocks) filesOf(volume string) *sync.RWMutex {
	lock, _ := l.files.LoadOrStore(volume, new(sync.RWMutex))
	return lock.(*sync.RWMutex)
}

// holdFiles delays updates of the volumes in which c has a subPath, until ctx is done.
func (v *Volumes) holdFiles(ctx context.Context, p *corev1.Pod, c *corev1.Container) {
	hasSubPath := map[string]bool{}
	for _, m := range c.VolumeMounts {
		if m.SubPath != "" || m.SubPathExpr != "" {
			hasSubPath[m.Name] = true
		}
	}
	for _, vol := range p.Spec.Volumes {
		if hasSubPath[vol.Name] {
			lock := v.locksOf(p.UID).filesOf(vol.Name)
			lock.RLock()
			context.AfterFunc(ctx, lock.RUnlock)
		}
	}
}
