package eviction

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// An eviction deletes files, and a growing volume would soon take what it frees. So each time a disk has lost a quarter
// of its threshold, the pods are measured to learn who took that. Counting in space instead of time gives the same
// answer for a slow writer, a burst, and a writer that the full disk has stopped.

// baseline is the measurement from which growth is counted.
type baseline struct {
	free int64
	used map[types.UID]podUsage // nil before the first measurement
}

func (s *supply) baselineIsStale() bool {
	change := s.free - s.baseline.free
	// On a nearly full disk the step shrinks, so that the pod that takes the last space is still found.
	step := min(s.threshold/4, max(s.baseline.free/2, s.threshold/32))
	return s.baseline.used == nil || max(change, -change) > step
}

// updateBaseline takes the disk usage of all pods.
func (s *supply) updateBaseline(used map[types.UID]podUsage) {
	if used == nil || !s.baselineIsStale() {
		return
	}
	if slices.ContainsFunc(s.fillers, func(uid types.UID) bool { return used[uid].incomplete }) {
		s.fillers = nil
		return // the baseline stays stale, so the pods are measured once more
	}
	used = maps.Clone(used)
	for uid, now := range used { // a failed measurement must not look like growth later
		switch before, known := s.baseline.used[uid]; {
		case now.incomplete && known:
			used[uid] = before
		case before.incomplete:
			s.baseline.used[uid] = now
		}
	}
	if s.baseline.used == nil { // growth is unknown, so only a pod that outweighs everything else is certain
		for uid, usage := range used {
			if usage.total > (s.capacity-s.free)/2 {
				s.fillers = append(s.fillers, uid)
			}
		}
	} else if s.free < s.baseline.free {
		s.fillers = s.findFillers(used)
	}
	s.baseline = baseline{free: s.free, used: used}
}

// findFillers returns the pods that have grown since the baseline. It returns none if volumes and the host have grown
// more, or if those pods hold only a few percent of the disk.
func (s *supply) findFillers(used map[types.UID]podUsage) (fillers []types.UID) {
	var netGrowth, largestGrowth, held int64
	for _, usage := range s.baseline.used {
		netGrowth -= usage.total
	}
	for uid, usage := range used {
		netGrowth += usage.total
		largestGrowth = max(largestGrowth, usage.total-s.baseline.used[uid].total)
	}
	for uid, usage := range used {
		if usage.total-s.baseline.used[uid].total > largestGrowth/10 {
			fillers = append(fillers, uid)
			held += usage.total
		}
	}
	if netGrowth <= (s.baseline.free-s.free)/2 || held <= s.threshold/2 {
		return nil
	}
	return fillers
}

// candidates returns those of the active pods whose eviction would help.
func (s *supply) candidates(m measured, active []*corev1.Pod) []*corev1.Pod {
	activeUsage := m.sum(active)
	for uid, usage := range m.used {
		if !isOnDisk(m.resource) && uid != s.lastVictim && usage.total > activeUsage {
			return nil // the holder is already terminating
		}
	}
	if isOnDisk(m.resource) {
		if s.fillersHaveStopped(m) {
			return nil
		}
		active = slices.DeleteFunc(slices.Clone(active), func(p *corev1.Pod) bool { return !slices.Contains(s.fillers, p.UID) })
	}
	useful := m.usingMoreThan(s.minUsage(m), active)
	if m.sum(useful) >= s.toRecover() {
		return useful
	}
	// The pressure will last, and keep an evicted pod from returning. Half of the threshold at least keeps the journal
	// and the other pods working.
	return m.usingMoreThan(s.threshold/2, active)
}

// fillersHaveStopped reports whether the disk has kept losing space since the baseline, but not to the fillers.
func (s *supply) fillersHaveStopped(m measured) bool {
	var growth int64
	for _, uid := range s.fillers {
		if m.used[uid].incomplete {
			return false
		}
		growth += m.used[uid].total - s.baseline.used[uid].total
	}
	lost := s.baseline.free - s.free
	crossedSince := s.baseline.free > s.threshold
	return crossedSince && lost > s.threshold/16 && growth < lost/2
}

// minUsage returns the usage up to which a pod is spared: a tenth of the largest pod's. It is capped, so that a large
// database does not go in place of a smaller pod that leaks.
func (s *supply) minUsage(m measured) int64 {
	var largest int64
	for _, usage := range m.used {
		largest = max(largest, usage.total)
	}
	return min(largest/10, s.threshold/2)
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
