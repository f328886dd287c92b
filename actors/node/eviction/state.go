package eviction

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	scheduling "k8s.io/component-helpers/scheduling/corev1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/containerfiles"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/runtime/host"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	checkInterval    = 10 * time.Second       // as kubelet does
	minCheckInterval = 100 * time.Millisecond // near a threshold
	memoryRate       = 1 << 30                // the assumed peak allocation, in bytes per second
	processRate      = 2000                   // the assumed peak of new processes per second
	systemPriority   = 2_000_000_000          // of system-cluster-critical
	collectEvery     = 5 * time.Minute        // while the disk stays full
	// imageGCTimeout is how long evictions wait for image garbage collection.
	imageGCTimeout = 30 * time.Second
	// releaseTimeout is how long the next eviction waits for the last victim to release its resources. settleDelay is
	// added, because the node is measured before the pods.
	releaseTimeout = 30 * time.Second
	settleDelay    = time.Second
	// restartTimeout replaces releaseTimeout for a restarted pod, whose usage does not end.
	restartTimeout = pod.MinGrace + time.Second
)

// The monitored resources.
const (
	memory    = corev1.ResourceMemory
	processes = corev1.ResourceName("pids")
	disk      = corev1.ResourceEphemeralStorage
	inodes    = corev1.ResourceName("inodes")
)

func isOnDisk(what corev1.ResourceName) bool { return what == disk || what == inodes }

// supply is the state of one resource.
type supply struct {
	capacity        int64
	free, threshold int64
	baseline        baseline    // only for the disk
	fillers         []types.UID // the pods that took what the disk lost last
	reclaiming      bool        // a pod was evicted for the disk, and the pressure has not ended yet
	measuring       bool
	measuredAt      time.Time // when the last measurement began
	lastVictim      types.UID // the last victim
	releaseBy       time.Time // when the wait for it ends
	victimSeenAt    time.Time // when it was last seen using the resource
}

func (s *supply) belowThreshold() bool { return s.free < s.threshold }

// toRecover returns how much must be freed before the node accepts pods again.
func (s *supply) toRecover() int64 { return host.RecoveryLevel(s.threshold) - s.free }

func (s *supply) record(capacity, free, threshold int64) {
	s.capacity = capacity
	s.free, s.threshold = free, threshold
	if s.toRecover() <= 0 {
		s.reclaiming = false
	}
}

// timeToThreshold returns how long the resource lasts at rate per second, clamped to the check intervals.
func (s *supply) timeToThreshold(rate int64) time.Duration {
	headroom := s.free - s.threshold
	milliseconds := min(headroom*1000/rate, checkInterval.Milliseconds())
	return max(time.Duration(milliseconds)*time.Millisecond, minCheckInterval)
}

// state decides on evictions. Its methods read no clock and do no I/O.
type state struct {
	supplies    map[corev1.ResourceName]*supply
	lastImageGC time.Time // when image garbage collection was last requested
	gcPending   bool      // that request is pending
}

func newState() state {
	return state{supplies: map[corev1.ResourceName]*supply{memory: {}, processes: {}, disk: {}, inodes: {}}}
}

// observe records the free resources, and returns a delay for the next check in which they cannot run out.
func (s *state) observe(f host.Facts) time.Duration {
	m, p := s.supplies[memory], s.supplies[processes]
	m.record(f.Memory, f.MemoryFree, host.MemoryLeast(f.Memory))
	p.record(f.PIDsMax, f.PIDsMax-f.PIDs, host.PIDsLeast(f.PIDsMax))
	s.supplies[disk].record(f.Storage, f.StorageFree, host.StorageLeast(f.Storage))
	s.supplies[inodes].record(f.Inodes, f.InodesFree, host.InodesLeast(f.Inodes))
	return min(m.timeToThreshold(memoryRate), p.timeToThreshold(processRate))
}

// startImageGC reports whether to request image garbage collection now, and records the request.
func (s *state) startImageGC(now time.Time) bool {
	diskPressure := s.supplies[disk].belowThreshold() || s.supplies[inodes].belowThreshold()
	if !diskPressure || now.Sub(s.lastImageGC) < collectEvery {
		return false
	}
	s.lastImageGC, s.gcPending = now, true
	return true
}

// needsEviction reports whether pods must be evicted for a resource. Disk pressure first waits for image garbage
// collection.
func (s *state) needsEviction(what corev1.ResourceName, now time.Time) bool {
	noGCToAwait := !isOnDisk(what) || !s.awaitsImageGC(now)
	underPressure := s.supplies[what].belowThreshold() || s.supplies[what].reclaiming
	return underPressure && noGCToAwait
}

func (s *state) awaitsImageGC(now time.Time) bool {
	return s.gcPending && now.Sub(s.lastImageGC) < imageGCTimeout
}

// podsToMeasure returns the pods whose usage of a resource must be measured now.
func (s *state) podsToMeasure(what corev1.ResourceName, pods []*corev1.Pod, now time.Time) []*corev1.Pod {
	supply := s.supplies[what]
	switch {
	case supply.measuring || isOnDisk(what) && now.Sub(supply.measuredAt) < checkInterval: // measuring the disk walks all files
		return nil
	case isOnDisk(what) && len(pods) == 0:
		supply.updateBaseline(map[types.UID]podUsage{})
	case isOnDisk(what) && s.awaitsImageGC(now): // a walk now would delay the one that decides on an eviction
		return nil
	case s.needsEviction(what, now), isOnDisk(what) && supply.baselineIsStale(): // measure all pods
	case what == disk: // no pressure, so only the pods' own limits matter
		pods = slices.DeleteFunc(slices.Clone(pods), func(p *corev1.Pod) bool { return !isActive(p) || !hasStorageLimit(p) })
	default:
		return nil
	}
	if len(pods) > 0 {
		supply.measuring, supply.measuredAt = true, now
	}
	return pods
}

func isActive(p *corev1.Pod) bool { return p.DeletionTimestamp == nil && !api.Ended(p.Status.Phase) }

// victim is a pod to evict, with its final status, or a pod to restart in place.
type victim struct {
	*corev1.Pod
	restartMessage string // empty for an eviction
}

// selectVictims returns all pods that exceed their own limits, or else one to relieve node pressure.
func (s *state) selectVictims(m measured, pods []*corev1.Pod, now time.Time) (victims []victim) {
	what, used := m.resource, m.used
	supply := s.supplies[what]
	if isOnDisk(what) && m.allPods {
		supply.updateBaseline(used)
	}
	pods = slices.DeleteFunc(slices.Clone(pods), func(p *corev1.Pod) bool { return !isActive(p) })
	if what == disk {
		for _, p := range pods {
			if why := exceededLimit(p, used[p.UID]); why != "" {
				victims = append(victims, victim{Pod: evicted(p, what, why, now)})
			}
		}
	}
	if len(victims) > 0 || !m.allPods || !s.needsEviction(what, now) {
		return victims
	}
	p := supply.choose(m, m.withoutStopped(supply.candidates(m, pods)), now)
	if p == nil {
		return nil
	}
	supply.reclaiming = isOnDisk(what)
	supply.lastVictim = p.UID
	supply.victimSeenAt = now
	message := supply.evictionMessage(what, p, used[p.UID])
	if restartsInPlace(what, p, used[p.UID]) {
		supply.releaseBy = now.Add(restartTimeout)
		return []victim{{Pod: p, restartMessage: message + "The pod's containers are restarted, and keep their files."}}
	}
	supply.releaseBy = now.Add(releaseTimeout)
	p = evicted(p, what, message, now)
	p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{ // for a Job's podFailurePolicy
		Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: corev1.PodReasonTerminationByKubelet,
		Message: p.Status.Message, LastTransitionTime: metav1.NewTime(now.Truncate(time.Second)),
	})
	return []victim{{Pod: p}}
}

// choose picks a victim in kubelet's order: pods above their requests first, then by priority, then by the excess.
// System-critical pods come last. It returns nil while the last victim is still releasing resources.
func (s *supply) choose(m measured, pods []*corev1.Pod, now time.Time) *corev1.Pod {
	what, used := m.resource, m.used
	if used[s.lastVictim].total > s.minUsage(m) && now.Before(s.releaseBy) {
		s.victimSeenAt = now
	}
	if now.Sub(s.victimSeenAt) < settleDelay {
		return nil
	}
	var chosen *corev1.Pod
	var lowest []int64
	for _, p := range pods {
		excess := used[p.UID].total - fit.Of(p).Requests[what]
		priority := int64(scheduling.PodPriority(p))
		// Ranks are compared element by element, and the lowest is evicted.
		rank := []int64{boolRank(priority >= systemPriority), boolRank(excess <= 0), priority, -excess}
		if chosen == nil || slices.Compare(rank, lowest) < 0 {
			chosen, lowest = p, rank
		}
	}
	return chosen
}

// boolRank orders false before true.
func boolRank(b bool) int64 {
	if b {
		return 1
	}
	return 0
}

// evictionMessage returns kubelet's message for a node-pressure eviction.
func (s *supply) evictionMessage(what corev1.ResourceName, p *corev1.Pod, u podUsage) string {
	size := func(n int64) string {
		if what == processes || what == inodes {
			return fmt.Sprint(n)
		}
		return resource.NewQuantity(n>>10<<10, resource.BinarySI).String() // rounded down to KiB
	}
	text := fmt.Sprintf("The node was low on resource: %s. Threshold quantity: %s, available: %s. ", what, size(s.threshold), size(s.free))
	for _, c := range pod.Parts(p) {
		used := u.containers[c.Name]
		request := c.Resources.Requests[what]
		if used > request.Value() {
			text += fmt.Sprintf("Container %s was using %s, request is %s, has larger consumption of %s. ", c.Name, size(used), &request, what)
		}
	}
	if files := filesUsage(what, u.files); files > 0 {
		text += fmt.Sprintf("Logs and volumes were using %s. ", size(files))
	}
	return text
}

// evicted returns a copy of p with the status of a pod that is evicted for a resource.
func evicted(p *corev1.Pod, what corev1.ResourceName, why string, now time.Time) *corev1.Pod {
	p = p.DeepCopy()
	st := &p.Status
	st.Phase = corev1.PodFailed
	st.Reason = api.ReasonEvicted
	st.Message = why
	at := metav1.NewTime(now.Truncate(time.Second))
	if isOnDisk(what) && dockercompat.HoldsData(p.Annotations) {
		st.Message += "The changed files of its containers are deleted to free the disk."
		st.Conditions = append(st.Conditions, corev1.PodCondition{Type: containerfiles.Discarded, Status: corev1.ConditionTrue, LastTransitionTime: at})
	}
	for i := range st.Conditions {
		if c := &st.Conditions[i]; c.Status == corev1.ConditionTrue && (c.Type == corev1.PodReady || c.Type == corev1.ContainersReady) {
			c.Status = corev1.ConditionFalse
			c.Reason = "PodFailed"
			c.LastTransitionTime = at
		}
	}
	for _, all := range [][]corev1.ContainerStatus{st.InitContainerStatuses, st.ContainerStatuses, st.EphemeralContainerStatuses} {
		for i := range all {
			c := &all[i]
			if c.State.Running != nil {
				ended := pod.Lost("", c.State.Running.StartedAt.Time) // the exit code is not known yet
				ended.ContainerID, ended.FinishedAt = c.ContainerID, at
				c.State = corev1.ContainerState{Terminated: ended}
			}
			no := false
			c.Ready, c.Started = false, &no
		}
	}
	return p
}
