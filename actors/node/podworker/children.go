package podworker

import (
	"time"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file is the protocol with the child actors, one for each container. A child sends pod.Hello when it
// starts. pod.Run gives it the spec and the containers to adopt, pod.Enter lets it start its container in the
// sandbox, and pod.Leave and pod.Stop stop the container. It sends its status in pod.ContainerReport.

// childPhase is the state of a container worker, as its pod worker sees it.
type childPhase uint8

const (
	notSpawned childPhase = iota // an earlier init container blocks it
	spawned                      // waiting for its pod.Hello
	recovering                   // its containers or its checkpoint are being read
	running                      // it was sent pod.Run; the container itself need not be running
)

// child tracks the worker actor of one container.
type child struct {
	phase             childPhase
	role              pod.Role
	found             []container.Container // existing containers for the worker to adopt
	report            *pod.ContainerReport  // the latest
	initialized       bool                  // an init container succeeded or a sidecar started
	enteredGeneration uint64                // the sandbox generation of the last pod.Enter
	killAt            time.Time             // the deadline of the last pod.Stop
	signalHeld        bool                  // that pod.Stop had HoldSignal

	adoptedExited  bool // it had containers at adoption, and all had exited
	resetsBackoff  bool // its sandbox was gone too, as after a reboot or "troupe down", so that exit was no crash
	preStopStarted bool // possibly before an agent restart
	signaled       bool // the stop signal was sent, possibly before an agent restart
}

// addChild registers a container without spawning its worker.
func (s *state) addChild(part pod.Part, found []container.Container) *child {
	c := &child{role: part.Role, found: found}
	s.containerNames = append(s.containerNames, part.Name)
	s.children[part.Name] = c
	return c
}

// spawn starts a container's worker.
func (s *state) spawn(name string) effect {
	s.children[name].phase = spawned
	return spawn{name}
}

// addEphemeralContainers spawns workers for newly added ephemeral containers.
func (s *state) addEphemeralContainers() []effect {
	var effects []effect
	for _, part := range pod.Parts(s.pod) {
		if part.Role == pod.Ephemeral && s.children[part.Name] == nil {
			s.addChild(part, nil)
			effects = append(effects, s.spawn(part.Name))
		}
	}
	return effects
}

// childStarted handles the pod.Hello that a container worker or probe sends after each start or restart.
func (s *state) childStarted(name string, now time.Time) []effect {
	if p := s.probeOf(name); p != nil {
		p.ready = true
		p.current = nil
		return s.syncProbes()
	}
	c := s.children[name]
	if c == nil || s.phase >= removing {
		return nil
	}
	// A new worker has received neither pod.Enter nor pod.Stop.
	c.enteredGeneration = 0
	c.killAt = time.Time{}
	if c.phase == spawned {
		if len(c.found) == 0 {
			return s.sendRun(lookupResult{name: name}, now)
		}
		found := c.found
		c.phase = recovering
		c.found = nil
		return []effect{loadContainerCheckpoint{name, found}}
	}
	// The worker has restarted. Container IDs include the attempt, so look around the last reported restart count.
	count := int32(0)
	if old := s.lastContainerStatus(name); old != nil {
		count = old.RestartCount
	}
	c.phase = recovering
	var ids []string
	for n := max(count-1, 0); n <= count+2; n++ {
		ids = append(ids, pod.ContainerID(s.pod.UID, name, uint32(n)))
	}
	return append(s.resetProbes(name), lookupContainers{name, ids})
}

// containersFound handles the result of the lookup for a worker that has something to adopt.
func (s *state) containersFound(m lookupResult, now time.Time) []effect {
	if m.err != nil {
		return []effect{s.retryRuntime(lookupRetry{lookupContainers{m.name, m.ids}})}
	}
	s.runtimeFailures = 0
	return s.sendRun(m, now)
}

// sendRun initializes a container worker, and sends it the instruction for the pod's current phase.
func (s *state) sendRun(m lookupResult, now time.Time) []effect {
	name := m.name
	c := s.children[name]
	if c == nil || c.phase == running || s.phase >= removing {
		return nil
	}
	c.phase = running
	if c.resetsBackoff {
		c.resetsBackoff = false
		m.checkpoint = withoutBackoff(m.checkpoint, m.found)
	}
	betweenSandboxes := s.phase == preparing && s.sandbox.recreations > 0
	if c.role == pod.Init && betweenSandboxes {
		m.found = nil // they are being purged, and their success does not count in the next sandbox
	}
	effects := []effect{send{name, pod.Run{
		Pod: s.pod, Name: name, Found: m.found, Checkpoint: m.checkpoint, Old: s.lastContainerStatus(name), Sources: s.containerSources(),
		Done: c.role == pod.Init && c.initialized,
	}}}
	switch s.phase {
	case active:
		effects = append(effects, s.startEligible()...)
	case recreating:
		effects = append(effects, send{name, s.leaveMessage()})
	case stopping:
		if s.termination.phase == stoppingContainers {
			effects = append(effects, s.stopEligible(now)...)
		}
	}
	return effects
}

// containerReported records a container's status and takes the steps that it unblocks.
func (s *state) containerReported(name string, r pod.ContainerReport, now time.Time) []effect {
	c := s.children[name]
	if c == nil || c.phase != running {
		return nil
	}
	c.report = &r
	c.preStopStarted = c.preStopStarted || r.Hooked
	c.signaled = c.signaled || r.Signaled
	if s.phase == active && r.Lost == s.sandbox.generation { // the child found the current sandbox broken
		return s.recreateSandbox(now)
	}
	if s.phase == active && r.All { // the exit matched a RestartAllContainers rule
		return s.restartAll(name, now)
	}
	s.markInitialized(c)
	if s.phase == active && (r.Status.State.Running != nil || r.Over) { // Over: exited, with no restart to follow
		s.sandbox.recreations = 0
	}
	effects := s.startEligible()
	effects = append(effects, s.advanceResize()...)
	effects = append(effects, s.reportStatus(now)...)
	if r.ImageProbe != nil && s.phase < removing {
		effects = append(effects, s.ensureProbe(pod.PartOf(s.pod, name).Container, pod.Readiness)...)
	}
	effects = append(effects, s.syncProbes()...)
	return append(effects, s.advance(now)...)
}

// broadcast sends m to every container worker that was sent pod.Run.
func (s *state) broadcast(m any) []effect {
	var effects []effect
	for _, name := range s.containerNames {
		if s.children[name].phase == running {
			effects = append(effects, send{name, m})
		}
	}
	return effects
}

// allReports reports whether every spawned container worker has a latest report that satisfies match.
func (s *state) allReports(match func(*pod.ContainerReport) bool) bool {
	for _, c := range s.children {
		if c.phase != notSpawned && (c.phase != running || c.report == nil || !match(c.report)) {
			return false
		}
	}
	return true
}
