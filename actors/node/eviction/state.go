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
	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/runtime/host"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	lookEvery      = 10 * time.Second       // as Kubernetes' agent does
	lookOften      = 100 * time.Millisecond // when little is left
	memoryRate     = 1 << 30                // bytes that may go in a second
	processRate    = 2000
	systemPriority = 2_000_000_000   // of system-cluster-critical
	collectEvery   = 5 * time.Minute // while the disk stays full
	// collecting is how long images may take to go before pods do.
	collecting = 30 * time.Second
	// leaving is how long the next pod is spared while an evicted one still has something,
	// settling how long after that: the machine was looked at before the pods were.
	leaving  = 30 * time.Second
	settling = time.Second
	// worth is the part of what lacks that a pod must use to be evicted: its end
	// would free nothing, and all pods of a machine together are not the cause then.
	worth = 100
)

// What may run short.
const (
	memory    = corev1.ResourceMemory
	processes = corev1.ResourceName("pids")
	disk      = corev1.ResourceEphemeralStorage
)

// supply is how one of them stands.
type supply struct {
	free, least int64
	measuring   bool
	measured    time.Time // when that last began
	evicted     types.UID // who was last, for it
	at          time.Time // and when
	seen        time.Time // when that one still had some
}

func (s *supply) short() bool { return s.free < s.least }

// lasts is how long it is enough if so much goes each second, within the pauses between looks.
func (s *supply) lasts(rate int64) time.Duration {
	return max(time.Duration(min((s.free-s.least)*1000/rate, lookEvery.Milliseconds()))*time.Millisecond, lookOften)
}

// state is what the actor knows of the machine. Its methods read no clock and do no
// I/O.
type state struct {
	supplies  map[corev1.ResourceName]*supply
	collected time.Time // when images were last told to go
	asked     bool      // and the answer is awaited
}

func newState() state {
	return state{supplies: map[corev1.ResourceName]*supply{memory: {}, processes: {}, disk: {}}}
}

// looked takes how the machine stands, and says when to look again: before what is
// left can be gone.
func (s *state) looked(f host.Facts) time.Duration {
	m, p, d := s.supplies[memory], s.supplies[processes], s.supplies[disk]
	m.free, m.least = f.MemoryFree, host.MemoryLeast(f.Memory)
	p.free, p.least = f.PIDsMax-f.PIDs, host.PIDsLeast(f.PIDsMax)
	d.free, d.least = f.StorageFree, host.StorageLeast(f.Storage)
	return min(m.lasts(memoryRate), p.lasts(processRate))
}

// collect tells whether images are to go now.
func (s *state) collect(now time.Time) bool {
	if !s.supplies[disk].short() || now.Sub(s.collected) < collectEvery {
		return false
	}
	s.collected, s.asked = now, true
	return true
}

// pressed tells whether pods have to go for it. For the disk, images have their time first.
func (s *state) pressed(what corev1.ResourceName, now time.Time) bool {
	return s.supplies[what].short() && (what != disk || !s.asked || now.Sub(s.collected) >= collecting)
}

// suspects are the pods whose use of something is to be measured now.
func (s *state) suspects(what corev1.ResourceName, pods []*corev1.Pod, now time.Time) []*corev1.Pod {
	of := s.supplies[what]
	switch {
	case of.measuring || what == disk && now.Sub(of.measured) < lookEvery: // all files are looked through
		return nil
	case s.pressed(what, now):
	case what == disk:
		pods = slices.DeleteFunc(slices.Clone(pods), func(p *corev1.Pod) bool { return !lives(p) || !limited(p) })
	default:
		return nil
	}
	if len(pods) > 0 {
		of.measuring, of.measured = true, now
	}
	return pods
}

func lives(p *corev1.Pod) bool { return p.DeletionTimestamp == nil && !api.Ended(p.Status.Phase) }

// judge returns the pods that are evicted, as they end: all that are past a limit of
// their own, or else one for the machine's sake.
func (s *state) judge(m measured, pods []*corev1.Pod, now time.Time) (victims []*corev1.Pod) {
	what, used := m.what, m.used
	pods = slices.DeleteFunc(slices.Clone(pods), func(p *corev1.Pod) bool { return !lives(p) })
	if what == disk {
		for _, p := range pods {
			if why := excess(p, used[p.UID]); why != "" {
				victims = append(victims, evicted(p, why, now))
			}
		}
	}
	if len(victims) > 0 || !m.whole || !s.pressed(what, now) {
		return victims
	}
	of := s.supplies[what]
	p := of.choose(what, pods, used, now)
	if p == nil {
		return nil
	}
	of.evicted, of.at, of.seen = p.UID, now, now
	p = evicted(p, of.why(what, p, used[p.UID]), now)
	p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{ // it is not to blame, which a Job may ask
		Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: corev1.PodReasonTerminationByKubelet,
		Message: p.Status.Message, LastTransitionTime: metav1.NewTime(now.Truncate(time.Second)),
	})
	return []*corev1.Pod{p}
}

// choose picks the pod to be evicted, in Kubernetes' order: those that use more than
// they asked for, then by priority, then who uses most beyond that; the system's own
// last. It is nil if no pod is worth it, or what the last one had is still to come.
func (s *supply) choose(what corev1.ResourceName, pods []*corev1.Pod, used map[types.UID]use, now time.Time) *corev1.Pod {
	least := (s.least - s.free) / worth
	if used[s.evicted].all > least && now.Sub(s.at) < leaving {
		s.seen = now
	}
	if now.Sub(s.seen) < settling {
		return nil
	}
	var first *corev1.Pod
	var lowest []int64
	for _, p := range pods {
		beyond, priority := used[p.UID].all-fit.Of(p).Requests[what], int64(scheduling.PodPriority(p))
		rank := []int64{one(priority >= systemPriority), one(beyond <= 0), priority, -beyond}
		if used[p.UID].all > least && (first == nil || slices.Compare(rank, lowest) < 0) {
			first, lowest = p, rank
		}
	}
	return first
}

func one(so bool) int64 {
	if so {
		return 1
	}
	return 0
}

// why says it in Kubernetes' words.
func (s *supply) why(what corev1.ResourceName, p *corev1.Pod, u use) string {
	size := func(n int64) string {
		if what == processes {
			return fmt.Sprint(n)
		}
		return resource.NewQuantity(n>>10<<10, resource.BinarySI).String()
	}
	text := fmt.Sprintf("The node was low on resource: %s. Threshold quantity: %s, available: %s. ", what, size(s.least), size(s.free))
	for _, c := range pod.Parts(p) {
		if n, asked := u.containers[c.Name], c.Resources.Requests[what]; n > asked.Value() {
			text += fmt.Sprintf("Container %s was using %s, request is %s, has larger consumption of %s. ", c.Name, size(n), &asked, what)
		}
	}
	if u.files.All > 0 {
		text += fmt.Sprintf("Logs and volumes were using %s. ", size(u.files.All))
	}
	return text
}

// evicted is the pod as it ends.
func evicted(p *corev1.Pod, why string, now time.Time) *corev1.Pod {
	p = p.DeepCopy()
	st := &p.Status
	st.Phase, st.Reason, st.Message = corev1.PodFailed, api.ReasonEvicted, why
	at := metav1.NewTime(now.Truncate(time.Second))
	for i := range st.Conditions {
		if c := &st.Conditions[i]; c.Status == corev1.ConditionTrue && (c.Type == corev1.PodReady || c.Type == corev1.ContainersReady) {
			c.Status, c.Reason, c.LastTransitionTime = corev1.ConditionFalse, "PodFailed", at
		}
	}
	for _, all := range [][]corev1.ContainerStatus{st.InitContainerStatuses, st.ContainerStatuses, st.EphemeralContainerStatuses} {
		for i := range all {
			c := &all[i]
			if c.State.Running != nil {
				ended := pod.Lost("", c.State.Running.StartedAt.Time)
				ended.ContainerID, ended.FinishedAt = c.ContainerID, at
				c.State = corev1.ContainerState{Terminated: ended}
			}
			no := false
			c.Ready, c.Started = false, &no
		}
	}
	return p
}
