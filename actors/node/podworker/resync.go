package podworker

import (
	"time"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// resync reconciles the worker's state with a listing of the runtime, like kubelet's PLEG relist.
func (s *state) resync(f pod.Found, now time.Time) []effect {
	switch s.phase {
	case idle, removing, finishing:
		return nil
	case cleanedUp:
		if f.Sandbox == nil && len(f.Containers) == 0 {
			return nil
		}
		// The runtime has leftovers, so repeat the cleanup.
		s.setPhase(removing)
		s.removal = removal{}
		return s.continueRemoval(now)
	}
	var effects []effect
	byName := map[string][]container.Container{}
	for _, c := range f.Containers {
		if s.children[c.Name] == nil {
			effects = append(effects, removeContainer{c.ID})
		}
		byName[c.Name] = append(byName[c.Name], c)
	}
	for _, name := range s.containerNames {
		if s.children[name].phase == running {
			effects = append(effects, send{name, pod.Seen{Found: byName[name]}})
		}
	}
	if s.phase == active && (f.Sandbox == nil || !f.Sandbox.Ready) {
		effects = append(effects, inspectSandbox{}) // the listing may be outdated, so confirm it first
	}
	// If the node has got an IPv6 pod CIDR since the sandbox was created, the running pod now gets an IPv6 address.
	s.sandbox.noticeIPv6(f.Sandbox)
	return append(effects, s.addIPv6()...)
}

// runtimeEvent forwards an event to the container workers, or inspects the sandbox if it was reported removed.
func (s *state) runtimeEvent(e container.Event) []effect {
	switch {
	case s.phase == idle || s.phase >= removing:
		return nil
	case e.Kind != container.Removed || e.ContainerID != string(s.pod.UID): // the sandbox's ID is the pod's UID
		return s.broadcast(e)
	case s.phase == active:
		return []effect{inspectSandbox{}}
	}
	return nil
}
