package podworker

import (
	"slices"
	"time"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file orders the start and stop of a pod's containers. Each container has a worker actor, which starts it
// on pod.Enter. In a worker's report, Over means that the container has exited and will not restart.

// startEligible starts the containers that may start now: init containers one at a time in spec order, then
// the main containers. Ephemeral containers do not wait, because they may be needed to debug a stuck init
// container.
func (s *state) startEligible() []effect {
	inactive := s.phase != preparing && s.phase != active
	if inactive || s.resize.updatingCgroup {
		return nil
	}
	if s.completed() {
		return nil
	}
	var effects []effect
	blocked := false
	mayBeCompleted := s.awaitsAdoptedExit()
	restartAllIsDue := slices.ContainsFunc(s.containerNames, func(name string) bool { return s.children[name].asksToRestartAll() })
	for _, name := range s.containerNames {
		c := s.children[name]
		awaitsRestartAll := restartAllIsDue && c.role == pod.Main && !c.asksToRestartAll()
		switch {
		case blocked && c.role != pod.Ephemeral: // waits for an earlier init container or sidecar
		case mayBeCompleted && c.isInitOrSidecar(): // must not run again if the pod turns out to be complete
		case c.phase == notSpawned:
			effects = append(effects, s.spawn(name))
		case awaitsRestartAll: // would be stopped immediately
		case s.needsEnter(c) && s.mayEnter(name):
			c.enteredGeneration = s.sandbox.generation
			effects = append(effects, send{name, pod.Enter{
				Number: c.enteredGeneration, Addr: s.sandbox.observed.Addr, Addr6: s.sandbox.observed.Addr6,
				Volumes: s.volumes.paths, CDI: s.devices.cdiNames[name],
			}})
		}
		blocked = blocked || c.blocks()
	}
	return effects
}

// needsEnter reports whether the worker of c still waits for pod.Enter for the current sandbox.
func (s *state) needsEnter(c *child) bool {
	if c.phase != running || s.phase != active {
		return false
	}
	completedInit := c.role == pod.Init && c.initialized
	return c.enteredGeneration != s.sandbox.generation && !completedInit
}

// mayEnter reports whether a container waits neither for its volumes nor for an earlier main container.
func (s *state) mayEnter(name string) bool {
	startsNothing := s.children[name].asksToRestartAll()
	isItsTurn := startsNothing || !s.heldByPostStart(name)
	return isItsTurn && s.hasVolumes(name)
}

// asksToRestartAll reports whether c's exit has matched a RestartAllContainers rule. pod.Enter then starts
// nothing, but makes the worker repeat its request.
func (c *child) asksToRestartAll() bool { return c.report != nil && c.report.All }

// blocks reports whether later containers must still wait for c.
func (c *child) blocks() bool { return c.isInitOrSidecar() && !c.initialized }

func (c *child) isInitOrSidecar() bool { return c.role == pod.Init || c.role == pod.Sidecar }

// markInitialized unblocks later containers once an init container has succeeded or a sidecar has started.
// That holds for the sandbox's lifetime, even if the sidecar exits.
func (s *state) markInitialized(c *child) {
	if s.phase != preparing && s.phase != active {
		return
	}
	switch c.role {
	case pod.Init:
		c.initialized = c.initialized || c.report.Over && !failed(c.report)
	case pod.Sidecar:
		c.initialized = c.initialized || c.report.Status.Started != nil && *c.report.Status.Started
	}
}

func failed(r *pod.ContainerReport) bool {
	t := r.Status.State.Terminated
	return t == nil || t.ExitCode != 0
}

// initialized reports whether the main containers may start in this sandbox.
func (s *state) initialized() bool {
	return !slices.ContainsFunc(s.containerNames, func(name string) bool { return s.children[name].blocks() })
}

// completed reports whether an init container has failed or all main containers have exited, with no restart
// to follow.
func (s *state) completed() bool {
	mainsExited := true
	for _, name := range s.containerNames {
		c := s.children[name]
		terminated := c.phase == running && c.report != nil && c.report.Over
		switch {
		case c.role == pod.Init && terminated && failed(c.report):
			return true
		case c.role == pod.Main && !terminated:
			mainsExited = false
		}
	}
	return mainsExited
}

// mayBeRunning reports whether any of the pod's containers may still run.
func (s *state) mayBeRunning() bool {
	return s.phase != finishing && s.phase < removing && !s.allReports(func(r *pod.ContainerReport) bool { return r.Over || r.Stopped })
}

// stopEligible sends pod.Stop to the containers that may stop now. A sidecar's stop signal waits until all main
// containers and later sidecars have stopped, or until the grace period expires. Its preStop hook does not wait,
// because it may be what lets the main containers finish.
func (s *state) stopEligible(now time.Time) []effect {
	var effects []effect
	killAt := s.termination.killAt
	laterStillRunning, graceExpired := false, !now.Before(killAt)
	for _, name := range slices.Backward(s.containerNames) {
		c := s.children[name]
		mayStop := c.role != pod.Sidecar || !laterStillRunning || graceExpired
		alreadySent := c.killAt == killAt && (!c.signalHeld || !mayStop)
		awaitsRequest := c.phase == running && !alreadySent
		if awaitsRequest && (mayStop || s.hooksOf(name).PreStop != nil) {
			c.killAt, c.signalHeld = killAt, !mayStop
			m := pod.Stop{Grace: max(killAt.Sub(now), 0), Hooked: c.preStopStarted, Signaled: c.signaled, SkipHook: s.requestedGrace() == 0 || s.interrupted()}
			m.HoldSignal, m.Shutdown = c.signalHeld, s.shutdown.suspends
			// Other containers may have used up the grace period while a sidecar waited. As in kubelet, the
			// sidecar then still gets a short time to handle its stop signal.
			needsTime := mayStop && (laterStillRunning || !c.signaled)
			if c.role == pod.Sidecar && needsTime && s.grace() > 0 {
				m.Grace = max(m.Grace, pod.MinGrace)
			}
			effects = append(effects, send{name, m})
		}
		delaysSidecars := c.role == pod.Main || c.role == pod.Sidecar
		notStopped := c.phase != notSpawned && (c.report == nil || !c.report.Stopped)
		laterStillRunning = laterStillRunning || delaysSidecars && notStopped
	}
	return effects
}
