package podworker

import (
	"errors"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// In an in-place resize, the pod worker updates the pod's cgroup ("updateCgroup") and has the container workers update
// theirs ("tell a pod.Revise"). Capitalized effects are Events, and "report" writes the status. A CPU quota of 35,000
// is 350m. The pod's quota is the sum of its containers' limits. "enter a" lets container a run, and a grant is a
// container's actual resources.

// podWithCPUs returns a pod whose containers a and b have the given CPU limits.
func podWithCPUs(generation int64, a, b string) *corev1.Pod {
	p := twoContainers()
	p.Generation = generation
	for i, cpu := range []string{a, b} {
		list := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu)}
		p.Spec.Containers[i].Resources = corev1.ResourceRequirements{Requests: list, Limits: list}
	}
	return p
}

// runningReport is what the workers of p's containers report.
func runningReport(p *corev1.Pod, name string) pod.ContainerReport {
	r, c := *reportOf("started"), pod.PartOf(p, name).Container
	grant := pod.GrantOf(p, c)
	r.Grant, r.Status.Name, r.Status.Resources = &grant, name, c.Resources.DeepCopy()
	return r
}

// activeWith is a pod that runs with its resources.
func activeWith(p *corev1.Pod) *state {
	s := &state{}
	s.initialize(pod.Keep{Pod: p}, noon)
	s.sandboxCreated(sandboxCreated{sandbox: container.Sandbox{ID: "u1", Ready: true, Resources: pod.Limits(p, s.machine)}}, noon)
	s.volumesMounted(pod.Mounted{UID: "u1"}, noon)
	for _, name := range s.containerNames {
		s.childStarted(name, noon)
		s.containerReported(name, runningReport(p, name), noon)
	}
	return s
}

// quota returns the CPU quota that effects set on the pod's cgroup, or 0.
func quota(effects []effect) int64 {
	for _, e := range effects {
		if l, ok := e.(updateCgroup); ok {
			return l.resources.CPUQuota
		}
	}
	return 0
}

// resizeConditions summarizes the pod's resize conditions.
func resizeConditions(s *state) string {
	var all []string
	for _, c := range s.lastStatus.Conditions {
		if c.Type == corev1.PodResizePending || c.Type == corev1.PodResizeInProgress {
			all = append(all, strings.TrimSuffix(string(c.Type)+" "+c.Reason, " "))
		}
	}
	return strings.Join(all, ", ")
}

// The containers must always fit in the pod's cgroup, so it grows before them and shrinks after them.
func TestLimitsGrowFromOutsideAndShrinkFromInside(t *testing.T) {
	s := activeWith(podWithCPUs(1, "100m", "100m"))
	is := podWithCPUs(2, "300m", "50m")
	effects := s.updatePod(pod.Desired{Pod: is}, noon)
	if formatEffects(effects) != "ResizeStarted, updateCgroup, report" || quota(effects) != 35_000 || resizeConditions(s) != "PodResizeInProgress" {
		t.Fatalf("%s to %d, %s", formatEffects(effects), quota(effects), resizeConditions(s))
	}
	effects = s.podCgroupUpdated(cgroupUpdated{applied: effects[1].(updateCgroup).resources}, noon)
	if want := "tell a pod.Revise, tell b pod.Revise"; formatEffects(effects) != want {
		t.Errorf("after the pod's cgroup grew: %q, want %q", formatEffects(effects), want)
	}
	s.containerReported("a", runningReport(is, "a"), noon)
	if effects = s.containerReported("b", runningReport(is, "b"), noon); !strings.Contains(formatEffects(effects), "ResizeCompleted, report") || resizeConditions(s) != "" {
		t.Errorf("after both containers were resized: %s, %s", formatEffects(effects), resizeConditions(s))
	}

	is = podWithCPUs(3, "100m", "50m")
	if effects = s.updatePod(pod.Desired{Pod: is}, noon); formatEffects(effects) != "ResizeStarted, tell a pod.Revise, tell b pod.Revise, report" {
		t.Errorf("when shrinking: %s", formatEffects(effects))
	}
	if effects = s.containerReported("a", runningReport(is, "a"), noon); quota(effects) != 15_000 || resizeConditions(s) != "PodResizeInProgress" {
		t.Errorf("the pod's limit comes last: %s, %s", formatEffects(effects), resizeConditions(s))
	}
	// The first retry is due after 1 s (retryMin).
	if effects = s.podCgroupUpdated(cgroupUpdated{err: errors.New("no")}, noon); formatEffects(effects) != "wait 1s cgroupRetry, ResizeError, report" || resizeConditions(s) != "PodResizeInProgress Error" {
		t.Errorf("after a failed cgroup update: %s, %s", formatEffects(effects), resizeConditions(s))
	}
	effects = s.retryPodCgroup(noon)
	if effects = s.podCgroupUpdated(cgroupUpdated{applied: effects[0].(updateCgroup).resources}, noon); formatEffects(effects) != "ResizeCompleted, report" || resizeConditions(s) != "" {
		t.Errorf("after the retry: %s, %s", formatEffects(effects), resizeConditions(s))
	}
}

func TestAPendingResize(t *testing.T) {
	was := podWithCPUs(1, "100m", "100m")
	s := activeWith(was)
	was = was.DeepCopy()
	was.Generation = 2
	wait := &pod.Pending{Reason: corev1.PodReasonDeferred, Message: "full", Generation: 2}
	effects := s.updatePod(pod.Desired{Pod: was, Pending: wait}, noon)
	if formatEffects(effects) != "ResizeDeferred, report" || resizeConditions(s) != "PodResizePending Deferred" || s.lastStatus.ObservedGeneration != 2 {
		t.Errorf("got %s, %s, want a deferred resize of generation 2", formatEffects(effects), resizeConditions(s))
	}
	effects = s.updatePod(pod.Desired{Pod: podWithCPUs(2, "200m", "100m")}, noon)
	if formatEffects(effects) != "ResizeStarted, updateCgroup, report" || resizeConditions(s) != "PodResizeInProgress" {
		t.Errorf("once the node has capacity: %s, %s", formatEffects(effects), resizeConditions(s))
	}
}

// Containers wait for the pod's cgroup again.
func TestAResizeResumesAfterAnAgentRestart(t *testing.T) {
	was, is := podWithCPUs(1, "100m", "100m"), podWithCPUs(2, "300m", "100m")
	for _, name := range []string{"a", "b"} {
		is.Status.ContainerStatuses = append(is.Status.ContainerStatuses, runningReport(was, name).Status)
	}
	s := &state{}
	box := &container.Sandbox{ID: "u1", Ready: true, Resources: pod.Limits(was, s.machine)}
	effects := s.initialize(pod.Keep{Pod: is, Found: pod.Found{Sandbox: box, Containers: []container.Container{
		{ID: "u1.a.0", Name: "a", State: container.Running}, {ID: "u1.b.0", Name: "b", State: container.Running},
	}}}, noon)
	if quota(effects) != 40_000 {
		t.Fatalf("got %s, want a CPU quota of 40000", formatEffects(effects))
	}
	s.volumesMounted(pod.Mounted{UID: "u1"}, noon)
	for _, name := range []string{"a", "b"} {
		s.childStarted(name, noon)
		if effects := s.containersFound(lookupResult{name: name}, noon); strings.Contains(formatEffects(effects), "enter") {
			t.Errorf("too early: %s", formatEffects(effects))
		}
	}
	if effects := s.podCgroupUpdated(cgroupUpdated{applied: pod.Limits(is, s.machine)}, noon); !strings.HasPrefix(formatEffects(effects), "enter a, enter b") {
		t.Errorf("got %s, want both containers to enter", formatEffects(effects))
	}
	s.containerReported("a", runningReport(is, "a"), noon)
	if effects := s.containerReported("b", runningReport(is, "b"), noon); !strings.Contains(formatEffects(effects), "ResizeCompleted") || resizeConditions(s) != "" {
		t.Errorf("got %s, %s, want a completed resize", formatEffects(effects), resizeConditions(s))
	}
}

func TestAResizeThatSetsNothingIsDoneAtOnce(t *testing.T) {
	requesting := func(generation int64, memory string) *corev1.Pod {
		p := podWithCPUs(generation, "100m", "100m")
		p.Spec.Resources = &corev1.ResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(memory)}}
		return p
	}
	s := activeWith(requesting(1, "100Mi"))
	if effects := s.updatePod(pod.Desired{Pod: requesting(2, "200Mi")}, noon); !strings.Contains(formatEffects(effects), "ResizeCompleted") || resizeConditions(s) != "" {
		t.Errorf("got %s; %s, want a completed resize", formatEffects(effects), resizeConditions(s))
	}
}

// shrinking is a pod whose containers are resized, and whose cgroup is being lowered to a quota of 15,000.
func shrinking() *state {
	s := activeWith(podWithCPUs(1, "100m", "100m"))
	s.updatePod(pod.Desired{Pod: podWithCPUs(2, "50m", "100m")}, noon)
	s.containerReported("a", runningReport(s.pod, "a"), noon)
	return s
}

func relabeled(p *corev1.Pod) pod.Desired {
	p = p.DeepCopy()
	p.Labels = map[string]string{"new": "label"}
	return pod.Desired{Pod: p}
}

func TestAFailedCgroupUpdate(t *testing.T) {
	failure := cgroupUpdated{err: container.ErrInUse}
	t.Run("is not repeated for the echo of its status", func(t *testing.T) {
		s := shrinking()
		s.podCgroupUpdated(failure, noon)
		if got := formatEffects(s.updatePod(pod.Desired{Pod: s.pod}, noon)); got != "" {
			t.Errorf("got %q, want nothing before the timer", got)
		}
	})
	t.Run("is retried after an unrelated change", func(t *testing.T) {
		s := shrinking()
		s.updatePod(relabeled(s.pod), noon)
		s.podCgroupUpdated(failure, noon)
		if effects := s.retryPodCgroup(noon); quota(effects) != 15_000 {
			t.Errorf("got %q, want another update", formatEffects(effects))
		}
	})
	t.Run("keeps containers from outgrowing the pod", func(t *testing.T) {
		s := activeWith(podWithCPUs(1, "100m", "100m"))
		s.updatePod(pod.Desired{Pod: podWithCPUs(2, "300m", "100m")}, noon)
		s.podCgroupUpdated(failure, noon)
		if got := formatEffects(s.updatePod(relabeled(s.pod), noon)); strings.Contains(got, "Revise") {
			t.Errorf("got %q, want the containers to wait", got)
		}
	})
	t.Run("releases a container that waited for it", func(t *testing.T) {
		s := shrinking()
		// This makes b a container that has not entered the sandbox yet.
		s.children["b"].enteredGeneration = 0
		if got := formatEffects(s.podCgroupUpdated(failure, noon)); !strings.Contains(got, "enter b") {
			t.Errorf("got %q, want b to enter", got)
		}
	})
	t.Run("is not repeated for a pod that terminates", func(t *testing.T) {
		s := activeWith(podWithCPUs(1, "100m", "100m"))
		s.updatePod(pod.Desired{Pod: podWithCPUs(2, "300m", "100m")}, noon)
		s.podCgroupUpdated(failure, noon)
		s.beginTermination()
		expectEffects(t, "the timer", s.retryPodCgroup(noon), "")
	})
	t.Run("is not reported for a pod that terminates", func(t *testing.T) {
		s := shrinking()
		s.beginTermination()
		expectEffects(t, "the result", s.podCgroupUpdated(failure, noon), "")
	})
	t.Run("ends once a new sandbox has the limits", func(t *testing.T) {
		s := shrinking()
		s.podCgroupUpdated(failure, noon)
		s.sandbox.observed.Resources = pod.Limits(s.pod, s.machine)
		if got := formatEffects(s.retryPodCgroup(noon)); got != "ResizeCompleted, report" {
			t.Errorf("got %q, want a completed resize", got)
		}
	})
}

func TestContainersWaitForTheCgroupOfTheLatestResize(t *testing.T) {
	s := activeWith(podWithCPUs(1, "100m", "100m"))
	first := effectsOf[updateCgroup](s.updatePod(pod.Desired{Pod: podWithCPUs(2, "200m", "100m")}, noon))[0]
	s.updatePod(pod.Desired{Pod: podWithCPUs(3, "300m", "100m")}, noon)
	if effects := s.podCgroupUpdated(cgroupUpdated{applied: first.resources}, noon); formatEffects(effects) != "updateCgroup" || quota(effects) != 40_000 {
		t.Errorf("got %s with a quota of %d, want only an update to 40000", formatEffects(effects), quota(effects))
	}
}
