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

// sized returns a pod whose containers a and b have the given CPU limits.
func sized(generation int64, a, b string) *corev1.Pod {
	p := twoContainers()
	p.Generation = generation
	for i, cpu := range []string{a, b} {
		list := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu)}
		p.Spec.Containers[i].Resources = corev1.ResourceRequirements{Requests: list, Limits: list}
	}
	return p
}

// runs is what the workers of p's containers report.
func runs(p *corev1.Pod, name string) pod.ContainerReport {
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
		s.containerReported(name, runs(p, name), noon)
	}
	return s
}

// quota returns the CPU quota that todo sets on the pod's cgroup, or 0.
func quota(todo []effect) int64 {
	for _, e := range todo {
		if l, ok := e.(updateCgroup); ok {
			return l.resources.CPUQuota
		}
	}
	return 0
}

// resizing summarizes the pod's resize conditions.
func resizing(s *state) string {
	var all []string
	for _, c := range s.lastStatus.Conditions {
		if c.Type == corev1.PodResizePending || c.Type == corev1.PodResizeInProgress {
			all = append(all, strings.TrimSuffix(string(c.Type)+" "+c.Reason, " "))
		}
	}
	return strings.Join(all, ", ")
}

func TestLimitsGrowFromOutsideAndShrinkFromInside(t *testing.T) {
	s := activeWith(sized(1, "100m", "100m"))
	is := sized(2, "300m", "50m")
	todo := s.updatePod(pod.Desired{Pod: is}, noon)
	if line(todo) != "ResizeStarted, updateCgroup, report" || quota(todo) != 35_000 || resizing(s) != "PodResizeInProgress" {
		t.Fatalf("%s to %d, %s", line(todo), quota(todo), resizing(s))
	}
	todo = s.podCgroupUpdated(cgroupUpdated{applied: todo[1].(updateCgroup).resources}, noon)
	if line(todo) != "tell a pod.Revise, tell b pod.Revise" {
		t.Errorf("the pod is wide enough: %s", line(todo))
	}
	s.containerReported("a", runs(is, "a"), noon)
	if todo = s.containerReported("b", runs(is, "b"), noon); !strings.Contains(line(todo), "ResizeCompleted, report") || resizing(s) != "" {
		t.Errorf("all have theirs: %s, %s", line(todo), resizing(s))
	}

	is = sized(3, "100m", "50m")
	if todo = s.updatePod(pod.Desired{Pod: is}, noon); line(todo) != "ResizeStarted, tell a pod.Revise, tell b pod.Revise, report" {
		t.Errorf("less: %s", line(todo))
	}
	if todo = s.containerReported("a", runs(is, "a"), noon); quota(todo) != 15_000 || resizing(s) != "PodResizeInProgress" {
		t.Errorf("the pod's limit comes last: %s, %s", line(todo), resizing(s))
	}
	if todo = s.podCgroupUpdated(cgroupUpdated{err: errors.New("no")}, noon); line(todo) != "wait 1s cgroupRetry, ResizeError, report" || resizing(s) != "PodResizeInProgress Error" {
		t.Errorf("it cannot be set: %s, %s", line(todo), resizing(s))
	}
	todo = s.retryPodCgroup(s.resize.epoch, noon)
	if todo = s.podCgroupUpdated(cgroupUpdated{applied: todo[0].(updateCgroup).resources}, noon); line(todo) != "ResizeCompleted, report" || resizing(s) != "" {
		t.Errorf("it can: %s, %s", line(todo), resizing(s))
	}
}

func TestAPendingResize(t *testing.T) {
	was := sized(1, "100m", "100m")
	s := activeWith(was)
	was = was.DeepCopy()
	was.Generation = 2
	wait := &pod.Pending{Reason: corev1.PodReasonDeferred, Message: "full", Generation: 2}
	todo := s.updatePod(pod.Desired{Pod: was, Pending: wait}, noon)
	if line(todo) != "ResizeDeferred, report" || resizing(s) != "PodResizePending Deferred" || s.lastStatus.ObservedGeneration != 2 {
		t.Errorf("got %s, %s, want a deferred resize of generation 2", line(todo), resizing(s))
	}
	todo = s.updatePod(pod.Desired{Pod: sized(2, "200m", "100m")}, noon)
	if line(todo) != "ResizeStarted, updateCgroup, report" || resizing(s) != "PodResizeInProgress" {
		t.Errorf("there is room: %s, %s", line(todo), resizing(s))
	}
}

// Containers wait for the pod's cgroup again.
func TestAResizeResumesAfterAnAgentRestart(t *testing.T) {
	was, is := sized(1, "100m", "100m"), sized(2, "300m", "100m")
	for _, name := range []string{"a", "b"} {
		is.Status.ContainerStatuses = append(is.Status.ContainerStatuses, runs(was, name).Status)
	}
	s := &state{}
	box := &container.Sandbox{ID: "u1", Ready: true, Resources: pod.Limits(was, s.machine)}
	todo := s.initialize(pod.Keep{Pod: is, Found: pod.Found{Sandbox: box, Containers: []container.Container{
		{ID: "u1.a.0", Name: "a", State: container.Running}, {ID: "u1.b.0", Name: "b", State: container.Running},
	}}}, noon)
	if quota(todo) != 40_000 {
		t.Fatalf("got %s, want a CPU quota of 40000", line(todo))
	}
	s.volumesMounted(pod.Mounted{UID: "u1"}, noon)
	for _, name := range []string{"a", "b"} {
		s.childStarted(name, noon)
		if todo := s.containersFound(lookupResult{name: name}, noon); strings.Contains(line(todo), "enter") {
			t.Errorf("too early: %s", line(todo))
		}
	}
	if todo := s.podCgroupUpdated(cgroupUpdated{applied: pod.Limits(is, s.machine)}, noon); !strings.HasPrefix(line(todo), "enter a, enter b") {
		t.Errorf("got %s, want both containers to enter", line(todo))
	}
	s.containerReported("a", runs(is, "a"), noon)
	if todo := s.containerReported("b", runs(is, "b"), noon); !strings.Contains(line(todo), "ResizeCompleted") || resizing(s) != "" {
		t.Errorf("got %s, %s, want a completed resize", line(todo), resizing(s))
	}
}

func TestAResizeThatSetsNothingIsDoneAtOnce(t *testing.T) {
	asks := func(generation int64, memory string) *corev1.Pod {
		p := sized(generation, "100m", "100m")
		p.Spec.Resources = &corev1.ResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(memory)}}
		return p
	}
	s := activeWith(asks(1, "100Mi"))
	if todo := s.updatePod(pod.Desired{Pod: asks(2, "200Mi")}, noon); !strings.Contains(line(todo), "ResizeCompleted") || resizing(s) != "" {
		t.Errorf("got %s; %s, want a completed resize", line(todo), resizing(s))
	}
}

// shrinking is a pod whose containers are resized, and whose cgroup is being lowered to a quota of 15,000.
func shrinking() *state {
	s := activeWith(sized(1, "100m", "100m"))
	s.updatePod(pod.Desired{Pod: sized(2, "50m", "100m")}, noon)
	s.containerReported("a", runs(s.pod, "a"), noon)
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
		if got := line(s.updatePod(pod.Desired{Pod: s.pod}, noon)); got != "" {
			t.Errorf("got %q, want nothing before the timer", got)
		}
	})
	t.Run("is retried after an unrelated change", func(t *testing.T) {
		s := shrinking()
		s.updatePod(relabeled(s.pod), noon)
		s.podCgroupUpdated(failure, noon)
		if todo := s.retryPodCgroup(s.resize.epoch, noon); quota(todo) != 15_000 {
			t.Errorf("got %q, want another update", line(todo))
		}
	})
	t.Run("keeps containers from outgrowing the pod", func(t *testing.T) {
		s := activeWith(sized(1, "100m", "100m"))
		s.updatePod(pod.Desired{Pod: sized(2, "300m", "100m")}, noon)
		s.podCgroupUpdated(failure, noon)
		if got := line(s.updatePod(relabeled(s.pod), noon)); strings.Contains(got, "Revise") {
			t.Errorf("got %q, want the containers to wait", got)
		}
	})
	t.Run("releases a container that waited for it", func(t *testing.T) {
		s := shrinking()
		s.children["b"].enteredGeneration = 0
		if got := line(s.podCgroupUpdated(failure, noon)); !strings.Contains(got, "enter b") {
			t.Errorf("got %q, want b to enter", got)
		}
	})
	t.Run("ends once a new sandbox has the limits", func(t *testing.T) {
		s := shrinking()
		s.podCgroupUpdated(failure, noon)
		s.sandbox.observed.Resources = pod.Limits(s.pod, s.machine)
		if got := line(s.retryPodCgroup(s.resize.epoch, noon)); got != "ResizeCompleted, report" {
			t.Errorf("got %q, want a completed resize", got)
		}
	})
}
