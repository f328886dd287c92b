package podworker

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// keep begins with what there is.
func (s *state) keep(m pod.Keep, now time.Time) []effect {
	if s.phase != idle {
		return nil // it has begun
	}
	s.pod, s.gone, s.sources = m.Pod, m.Gone, m.Sources
	s.old, s.children = m.Pod.Status.DeepCopy(), map[string]*child{}
	nothing := m.Found.Sandbox == nil && len(m.Found.Containers) == 0
	// A pod that was failed while the agent was down can still be running.
	abandoned := pod.FailedEarly(m.Pod) && slices.ContainsFunc(m.Found.Containers, func(c container.Container) bool { return c.State == container.Running })
	s.gone = s.gone || abandoned
	if terminal(m.Pod.Status.Phase) && !abandoned || s.deleted() && nothing {
		return s.remove(now)
	}
	s.sandbox.take(m.Found.Sandbox)
	s.resize.pending = m.Pending
	s.resize.resume(s.pod)
	todo := append(s.adopt(m.Found.Containers), s.probe()...)
	for _, c := range m.Found.Containers {
		if s.children[c.Name] == nil {
			todo = append(todo, discard{c.ID})
		}
	}
	if s.deleted() {
		return append(todo, s.wind()...)
	}
	todo = append(append(todo, s.mount()...), s.watch(now)...)
	switch {
	case nothing:
		s.turned(preparing)
		return append(todo, s.makeSandbox()...)
	case s.sandbox.phase == ready:
		s.turned(preparing)
		return append(todo, s.limit()...)
	case slices.ContainsFunc(m.Found.Containers, s.mustLeave):
		return append(todo, s.remake(now)...)
	}
	s.turned(preparing)
	return append(append(todo, sandboxChanged), s.makeSandbox()...)
}

// mustLeave tells whether something has to leave a sandbox that is broken.
func (s *state) mustLeave(c container.Container) bool {
	return c.State == container.Running || pod.PartOf(s.pod, c.Name).Role == pod.Init
}

// adopt gives a worker to each container that was found or whose turn it is.
func (s *state) adopt(found []container.Container) []effect {
	passed := 0
	if s.sandbox.phase == ready {
		passed = passedBy(s.pod, found)
	}
	var todo []effect
	blocked := false
	for i, part := range pod.Parts(s.pod) {
		var own []container.Container
		for _, c := range found {
			if c.Name == part.Name {
				own = append(own, c)
			}
		}
		c := s.add(part, own)
		c.passed = i < passed
		if !blocked || len(own) > 0 || c.role == pod.Ephemeral {
			todo = append(todo, s.spawn(part.Name))
		}
		blocked = blocked || c.blocks()
	}
	return todo
}

// passedBy counts the init containers that are done, or go on beside the rest,
// because something after them has begun in this sandbox. Containers that ended
// may be of an earlier one, but for init containers: those do not outlive theirs.
func passedBy(p *corev1.Pod, found []container.Container) int {
	n := 0
	for _, c := range found {
		i := slices.IndexFunc(p.Spec.InitContainers, func(i corev1.Container) bool { return i.Name == c.Name })
		switch part := pod.PartOf(p, c.Name); {
		case c.ID != pod.ContainerID(p.UID, c.Name, c.Attempt): // somebody else's
		case part.Role == pod.Init || part.Role == pod.Sidecar:
			n = max(n, i)
		case part.Role == pod.Main && part.Container != nil && c.State == container.Running:
			n = len(p.Spec.InitContainers)
		}
	}
	return n
}
