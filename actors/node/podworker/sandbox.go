package podworker

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file creates the pod's sandbox, and replaces it if it breaks. The methods do no I/O: they return effects,
// whose results arrive as messages. s.phase is the phase of the whole pod, unlike s.sandbox.phase:
//
//   - preparing: ensureSandbox requests the sandbox, sandboxCreated gets the result, and activate ends the phase.
//   - active: the containers run, until a broken sandbox or a RestartAllContainers rule leads to stopForRestart.
//   - recreating: the containers stop, and sandboxVacated then returns to preparing.
//
// Each change of s.phase increments s.epoch, so a timer or result that carries an older epoch is ignored.

type sandboxPhase uint8

const (
	absent   sandboxPhase = iota // missing or broken
	creating                     // a RunSandbox call is in flight
	ready
)

func (p sandboxPhase) String() string { return [...]string{"absent", "creating", "ready"}[p] }

// sandbox tracks the pod sandbox. pod.Enter lets a container worker run in it, and pod.Leave stops the
// container for a restart. Both carry an increasing generation, which identifies stale reports.
type sandbox struct {
	phase       sandboxPhase
	observed    *container.Sandbox // as last observed; nil if there is none
	generation  uint64             // of the last pod.Enter or pod.Leave
	failures    int                // consecutive failures to create the sandbox
	lastErr     error
	noNetwork   string // why the node has no pod network, if the last attempt failed for that reason
	addingIPv6  bool   // an AddIPv6 call is in flight
	restartAll  bool   // the sandbox is intact, and a RestartAllContainers rule caused the restart
	recreations int    // consecutive sandboxes in which no container ran
}

// observe records the sandbox that the runtime reported, which may be nil.
func (b *sandbox) observe(found *container.Sandbox) {
	b.phase, b.observed = absent, found
	if found != nil && found.Ready {
		b.phase = ready
	}
}

// ensureSandbox creates or repairs the sandbox.
func (s *state) ensureSandbox() []effect {
	spec, err := pod.SandboxSpec(s.pod, s.machine)
	if err != nil {
		return s.sandboxFailed(err)
	}
	var attachmentsErr error
	spec.Attachments, attachmentsErr = pod.Attachments(s.pod, s.machine)
	// With restartAll, the sandbox should be intact and have its additional networks already. runSandbox then reuses it,
	// and fails with attachmentsErr only if it turns out to be broken.
	if attachmentsErr != nil && !s.sandbox.restartAll {
		return s.sandboxFailed(attachmentsErr)
	}
	s.sandbox.phase = creating
	var effects []effect
	_, omitted := pod.DNS(s.pod, s.machine)
	for _, what := range omitted {
		effects = append(effects, recordEvent{corev1.EventTypeWarning, "DNSConfigForming", what})
	}
	return append(effects, runSandbox{spec, attachmentsErr})
}

// sandboxCreated handles the result of ensureSandbox.
func (s *state) sandboxCreated(m sandboxCreated, now time.Time) []effect {
	reported := s.sandbox.noNetwork
	s.sandbox.phase = absent
	s.sandbox.noNetwork = ""
	// The pod may have begun to terminate during the call. Its cleanup has then waited, so as not to leak the
	// sandbox.
	if s.phase == removing {
		return s.continueRemoval(now)
	}
	if m.err == nil {
		s.sandbox.observe(&m.sandbox)
		s.sandbox.failures, s.runtimeFailures = 0, 0
		s.isolation.addr = netip.Addr{} // policies can depend on the interface, which may be new
	}
	switch {
	case s.phase == stopping:
		return s.advance(now)
	case s.phase != preparing:
		return nil
	case m.err == nil:
		return append(s.interfaceEvents(), s.activate(now)...)
	case errors.Is(m.err, container.ErrNoPodNetwork):
		effects := []effect{s.retryRuntime(sandboxRetry{s.epoch})}
		s.sandbox.noNetwork = m.err.Error()
		if s.sandbox.noNetwork != reported {
			effects = append(effects, recordEvent{corev1.EventTypeWarning, "NetworkNotReady", "The node's network is not ready: " + s.sandbox.noNetwork})
		}
		return effects
	case errors.Is(m.err, container.ErrGone), errors.Is(m.err, container.ErrNotReady):
		// The runtime is unreachable or needs the call repeated. Both are transient, so the pod gets no Event.
		return []effect{s.retryRuntime(sandboxRetry{s.epoch})}
	}
	return s.sandboxFailed(m.err)
}

// interfaceEvents reports the interfaces that CNI plugins have added to a new sandbox.
func (s *state) interfaceEvents() (effects []effect) {
	if s.sandbox.restartAll {
		return nil
	}
	if warning := s.sandbox.observed.Warning; warning != "" {
		effects = append(effects, recordEvent{corev1.EventTypeWarning, "NetworkBypassesHost", warning})
	}
	for _, a := range s.sandbox.observed.Attached {
		effects = append(effects, recordEvent{corev1.EventTypeNormal, "AddedInterface", fmt.Sprintf("Added %s %v from %s", a.Interface, a.IPs, a.Network)})
	}
	return effects
}

// sandboxFailed emits an Event and schedules a retry with backoff.
func (s *state) sandboxFailed(err error) []effect {
	s.sandbox.failures++
	s.sandbox.lastErr, s.sandbox.noNetwork = err, ""
	return []effect{
		recordEvent{corev1.EventTypeWarning, "FailedCreatePodSandBox", fmt.Sprintf("Failed to create pod sandbox: %v", err)},
		wait{retryDelay(s.sandbox.failures), sandboxRetry{s.epoch}},
	}
}

func (s *state) sandboxRetry(epoch uint64) []effect {
	if epoch != s.epoch || s.phase != preparing || s.sandbox.phase != absent {
		return nil
	}
	return s.ensureSandbox()
}

// activate starts the containers once the sandbox, volumes, devices and NetworkPolicies are ready.
func (s *state) activate(now time.Time) []effect {
	setUp := s.sandbox.phase == ready && s.volumes.mounted && !s.awaitsDevices()
	if s.phase != preparing || !setUp {
		return nil
	}
	// No container starts until the NetworkPolicies are confirmed to be in force for the pod's IP address.
	if s.needsIsolation() {
		return s.isolate()
	}
	s.setPhase(active)
	s.sandbox.generation++
	effects := append(s.syncPodCgroup(), s.addIPv6()...)
	effects = append(effects, s.startEligible()...)
	return append(effects, s.reportStatus(now)...)
}

// sandboxInspected re-creates a sandbox that seemed broken if the runtime confirms it.
func (s *state) sandboxInspected(m sandboxInspected, now time.Time) []effect {
	switch {
	case s.phase != active || m.generation != s.sandbox.generation:
		return nil
	case m.err != nil:
		return []effect{s.retryRuntime(inspectRetry{s.epoch})}
	case m.sandbox != nil && m.sandbox.Ready:
		return nil
	}
	return s.recreateSandbox(now)
}

func (s *state) retryInspection(epoch uint64) []effect {
	if epoch != s.epoch || s.phase != active {
		return nil
	}
	return []effect{inspectSandbox{}}
}

var sandboxChanged = recordEvent{corev1.EventTypeNormal, "SandboxChanged", "Pod sandbox changed, it will be killed and re-created."}

// recreateSandbox stops the containers of a broken sandbox. Init containers run again in the new one.
func (s *state) recreateSandbox(now time.Time) []effect {
	s.sandbox.restartAll = false
	return s.stopForRestart(sandboxChanged, now)
}

// restartAll handles a RestartAllContainers rule: all containers stop and restart in the same sandbox.
func (s *state) restartAll(name string, now time.Time) []effect {
	s.sandbox.restartAll = true
	return s.stopForRestart(recordEvent{corev1.EventTypeNormal, "RestartingAllContainers", "Container " + name + " exited with a code that restarts all containers"}, now)
}

func (s *state) stopForRestart(event recordEvent, now time.Time) []effect {
	s.setPhase(recreating)
	s.sandbox.observe(nil)
	s.sandbox.generation++
	s.sandbox.recreations++
	for _, c := range s.children {
		c.initialized = false
	}
	effects := append([]effect{event}, s.broadcast(s.leaveMessage())...)
	return append(effects, s.reportStatus(now)...)
}

// leaveMessage tells the container workers to stop. For RestartAllContainers the grace period is minimal, and Again
// restarts each container whatever its restart policy.
func (s *state) leaveMessage() pod.Leave {
	if s.sandbox.restartAll {
		return pod.Leave{Number: s.sandbox.generation, Grace: pod.MinGrace, Again: true}
	}
	return pod.Leave{Number: s.sandbox.generation, Grace: s.grace()}
}

// sandboxVacated continues once all containers have stopped. It backs off if no container ran in the
// previous sandbox either.
func (s *state) sandboxVacated() []effect {
	s.setPhase(preparing)
	if s.sandbox.recreations > 1 {
		return []effect{wait{retryDelay(s.sandbox.recreations - 1), recreateDue{s.epoch}}}
	}
	return s.purgeAndCreateSandbox()
}

func (s *state) recreateDue(epoch uint64) []effect {
	if epoch != s.epoch || s.phase != preparing {
		return nil
	}
	return s.purgeAndCreateSandbox()
}

// purgeAndCreateSandbox removes the old init containers, if any, before the sandbox is created.
func (s *state) purgeAndCreateSandbox() []effect {
	if ids := s.initContainerIDs(); len(ids) > 0 {
		return []effect{purge{ids, s.epoch}}
	}
	return s.ensureSandbox()
}

// initContainerIDs returns the possible IDs of the old init containers. If they remained, they would be
// mistaken for having run in the new sandbox.
func (s *state) initContainerIDs() (ids []string) {
	for _, name := range s.containerNames {
		c := s.children[name]
		if c.role != pod.Init || c.phase == notSpawned {
			continue
		}
		// Container IDs include the attempt, so cover the attempts around the last reported restart count.
		for n := max(c.report.Status.RestartCount-1, 0); n <= c.report.Status.RestartCount+1; n++ {
			ids = append(ids, pod.ContainerID(s.pod.UID, name, uint32(n)))
		}
	}
	return ids
}

// initContainersPurged creates the sandbox, or retries a failed purge.
func (s *state) initContainersPurged(m purged) []effect {
	switch {
	case m.epoch != s.epoch || s.phase != preparing:
		return nil
	case m.err != nil:
		return []effect{s.retryRuntime(purgeRetry{purge{m.ids, m.epoch}})}
	}
	s.runtimeFailures = 0
	return s.ensureSandbox()
}
