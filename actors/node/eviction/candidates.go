package eviction

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/fit"
)

// baseline is the first measurement under pressure.
type baseline struct {
	free int64
	used map[types.UID]podUsage
}

// candidates returns those of the active pods whose eviction would help.
//
// If persistent volumes or the host hold more than these pods, they would also take what an eviction frees. Only
// pods that are seen to use up the rest qualify then.
func (s *supply) candidates(m measured, active []*corev1.Pod) []*corev1.Pod {
	activeUsage := m.sum(active)
	if s.heldByOthers(m, activeUsage) > activeUsage {
		return s.growing(m, active)
	}
	useful := m.usingMoreThan(s.minUsage(m), active)
	if m.sum(useful) >= s.toRecover() {
		return useful
	}
	// The pressure will last, and keep an evicted pod from returning. Half of the threshold at least keeps the journal
	// and the other pods working.
	return m.usingMoreThan(s.threshold/2, active)
}

// heldByOthers returns the usage that competes with that of the active pods. On a disk, that is the usage of
// persistent volumes and terminating pods: images and the operating system do not grow by themselves.
func (s *supply) heldByOthers(m measured, activeUsage int64) int64 {
	allOthers := s.capacity - s.free - activeUsage
	if !isOnDisk(m.resource) || m.volumesUnknown {
		return allOthers
	}
	held := m.volumes
	for uid, usage := range m.used {
		if uid != s.lastVictim {
			held += usage.total
		}
	}
	return min(held-activeUsage, allOthers)
}

// growing returns the pods that have grown most beyond their requests since the baseline. It returns none until they
// have taken a quarter of the threshold, and at least half of all that was taken.
func (s *supply) growing(m measured, pods []*corev1.Pod) []*corev1.Pod {
	growthOf := func(p *corev1.Pod) int64 {
		allowed := max(s.baseline.used[p.UID].total, fit.Of(p).Requests[m.resource])
		return max(m.used[p.UID].total-allowed, 0)
	}
	var total, largest int64
	for _, p := range pods {
		total += growthOf(p)
		largest = max(largest, growthOf(p))
	}
	taken := s.baseline.free - s.free
	if total <= s.threshold/4 || total < taken/2 {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(pods), func(p *corev1.Pod) bool { return growthOf(p) <= largest/2 })
}

// minUsage returns the usage up to which a pod is spared: a tenth of what must be freed. If many small pods cause the
// pressure, it is a tenth of the largest.
func (s *supply) minUsage(m measured) int64 {
	var largest int64
	for _, usage := range m.used {
		largest = max(largest, usage.total)
	}
	return min(s.toRecover(), largest) / 10
}

func (m measured) sum(pods []*corev1.Pod) (total int64) {
	for _, p := range pods {
		total += m.used[p.UID].total
	}
	return total
}

func (m measured) usingMoreThan(amount int64, pods []*corev1.Pod) []*corev1.Pod {
	return slices.DeleteFunc(slices.Clone(pods), func(p *corev1.Pod) bool { return m.used[p.UID].total <= amount })
}
