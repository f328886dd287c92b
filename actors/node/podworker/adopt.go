package podworker

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file starts a pod's worker. After a restart of the agent or the worker, it adopts (takes over) the
// sandbox and containers that already exist, without restarting them.

// initialize handles the worker's first message: it adopts the existing sandbox and containers, and picks a phase.
func (s *state) initialize(m pod.Keep, now time.Time) []effect {
	if s.phase != idle {
		return nil // already initialized
	}
	if m.Instance != s.instance {
		return nil // meant for a previous instance, so m.Found may be outdated; another pod.Keep follows
	}
	s.pod = m.Pod
	s.gone = m.Gone
	s.sources = m.Sources
	s.lastStatus = m.Pod.Status.DeepCopy()
	s.children = map[string]*child{}
	nothingFound := m.Found.Sandbox == nil && len(m.Found.Containers) == 0
	// A pod that was failed while the agent was down can still be running.
	abandoned := pod.FailedEarly(m.Pod) && slices.ContainsFunc(m.Found.Containers, func(c container.Container) bool { return c.State == container.Running })
	s.gone = s.gone || abandoned
	terminal := api.Ended(m.Pod.Status.Phase) && !abandoned
	if terminal || s.deleted() && nothingFound {
		return s.remove(now)
	}
	s.sandbox.observe(m.Found.Sandbox)
	s.resize.pending = m.Pending
	s.resize.resume(s.pod)
	effects := s.adopt(m.Found.Containers)
	effects = append(effects, s.spawnProbes()...)
	for _, c := range m.Found.Containers {
		if s.children[c.Name] == nil { // not in the pod's spec
			effects = append(effects, removeContainer{c.ID})
		}
	}
	if s.deleted() {
		return append(effects, s.beginTermination()...)
	}
	s.volumes.adopted = s.sandbox.phase == ready && len(m.Found.Containers) > 0
	effects = append(effects, s.mount()...)
	effects = append(effects, s.syncDevices()...)
	effects = append(effects, s.armDeadline(now)...)
	switch {
	case nothingFound:
		s.setPhase(preparing)
		return append(effects, s.ensureSandbox()...)
	case s.sandbox.phase == ready:
		s.setPhase(preparing)
		return append(effects, s.syncPodCgroup()...)
	case slices.ContainsFunc(m.Found.Containers, s.blocksNewSandbox):
		return append(effects, s.recreateSandbox(now)...)
	}
	// The sandbox is broken or missing, and can be replaced immediately.
	s.setPhase(preparing)
	effects = append(effects, sandboxChanged)
	return append(effects, s.ensureSandbox()...)
}

// blocksNewSandbox reports whether c must be stopped or removed before a broken sandbox is replaced. That includes
// an init container that has exited, because it has to run again in the new sandbox.
func (s *state) blocksNewSandbox(c container.Container) bool {
	return c.State == container.Running || pod.PartOf(s.pod, c.Name).Role == pod.Init
}

// adopt registers all containers, and spawns workers for those that exist or that no init container blocks.
func (s *state) adopt(found []container.Container) []effect {
	initialized := 0
	if s.sandbox.phase == ready {
		initialized = countInitialized(s.pod, found)
	}
	var effects []effect
	blocked := false
	for i, part := range pod.Parts(s.pod) {
		var existing []container.Container
		for _, c := range found {
			if c.Name == part.Name {
				existing = append(existing, c)
			}
		}
		c := s.addChild(part, existing)
		c.initialized = i < initialized
		allExited := !slices.ContainsFunc(existing, func(c container.Container) bool { return c.State != container.Exited })
		c.adoptedExited = len(existing) > 0 && allExited
		c.resetsBackoff = c.adoptedExited && s.sandbox.phase != ready
		if !blocked || len(existing) > 0 || c.role == pod.Ephemeral {
			effects = append(effects, s.spawn(part.Name))
		}
		blocked = blocked || c.blocks()
	}
	return effects
}

// awaitsAdoptedExit reports whether a worker has yet to evaluate an exit from before the adoption. That exit
// may have completed the pod, whose init containers and sidecars must then not start again.
func (s *state) awaitsAdoptedExit() bool {
	return slices.ContainsFunc(s.containerNames, func(name string) bool { return s.children[name].adoptedExited && s.children[name].report == nil })
}

// countInitialized counts the init containers and sidecars that must have completed or started, because a
// later container has started in this sandbox. An exited main container proves nothing, since it may be from
// an earlier sandbox. Init containers are removed with their sandbox.
func countInitialized(p *corev1.Pod, found []container.Container) int {
	n := 0
	for _, c := range found {
		i := slices.IndexFunc(p.Spec.InitContainers, func(i corev1.Container) bool { return i.Name == c.Name })
		switch part := pod.PartOf(p, c.Name); {
		case c.ID != pod.ContainerID(p.UID, c.Name, c.Attempt): // not created by this worker
		case part.Role == pod.Init || part.Role == pod.Sidecar:
			n = max(n, i) // the i containers before c
		case part.Role == pod.Main && part.Container != nil && c.State == container.Running:
			n = len(p.Spec.InitContainers)
		}
	}
	return n
}
