package podworker

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// prober tracks the child actor that runs one startup, liveness or readiness probe.
type prober struct {
	name      string
	container *corev1.Container
	kind      pod.ProbeKind
	ready     bool         // the actor has sent pod.Hello
	current   *pod.Examine // what the actor is probing; nil while it is paused
}

// spawnProbes spawns one actor for each probe in the pod's spec.
func (s *state) spawnProbes() []effect {
	var effects []effect
	for _, part := range pod.Parts(s.pod) {
		c := part.Container
		for _, kind := range pod.ProbeKinds {
			if pod.ProbeOf(c, kind) != nil {
				effects = append(effects, s.ensureProbe(c, kind)...)
			}
		}
	}
	return effects
}

// ensureProbe spawns the actor of a probe, unless it exists.
func (s *state) ensureProbe(c *corev1.Container, kind pod.ProbeKind) []effect {
	name := c.Name + "." + strings.ToLower(string(kind))
	if s.probeOf(name) != nil {
		return nil
	}
	s.probes = append(s.probes, &prober{name: name, container: c, kind: kind})
	return []effect{spawnProbe{name}}
}

func (s *state) probeOf(name string) *prober {
	i := slices.IndexFunc(s.probes, func(p *prober) bool { return p.name == name })
	if i < 0 {
		return nil
	}
	return s.probes[i]
}

// resetProbes pauses the probes of a container whose worker has restarted and lost their results. syncProbes
// later starts them from scratch.
func (s *state) resetProbes(container string) []effect {
	var effects []effect
	for _, p := range s.probes {
		if p.container.Name == container && p.current != nil {
			p.current = nil
			effects = append(effects, send{p.name, pod.Rest{}})
		}
	}
	return effects
}

// syncProbes starts or retargets (pod.Examine) or pauses (pod.Rest) each probe to match desiredProbe.
func (s *state) syncProbes() []effect {
	var effects []effect
	for _, p := range s.probes {
		if !p.ready {
			continue
		}
		want := s.desiredProbe(p)
		switch {
		case want == nil && p.current == nil: // already paused
		case want == nil:
			effects = append(effects, send{p.name, pod.Rest{}})
		case p.current != nil && p.current.Target.ID == want.Target.ID && p.current.Target.Addr == want.Target.Addr:
			continue // already probing this target
		default:
			effects = append(effects, send{p.name, *want})
		}
		p.current = want
	}
	return effects
}

// desiredProbe returns what p should probe, or nil to pause it. Until a container has started, only its
// startup probe runs. During termination only its readiness probe runs, because the container may still
// receive traffic.
func (s *state) desiredProbe(p *prober) *pod.Examine {
	c := s.children[p.container.Name]
	podFinished := s.phase >= finishing && s.phase != stopping
	if podFinished || c.phase != running || c.report == nil {
		return nil
	}
	r := c.report
	started := r.Status.Started != nil && *r.Status.Started
	terminating := r.Ending || s.phase == stopping
	isStartupProbe := p.kind == pod.Startup
	wrongStage := (started && isStartupProbe) || (!started && !isStartupProbe)
	skipped := terminating && p.kind != pod.Readiness
	if r.Status.State.Running == nil || wrongStage || skipped {
		return nil
	}
	spec := p.container
	fromImage := p.kind == pod.Readiness && r.ImageProbe != nil
	if fromImage {
		spec = new(*spec)
		spec.ReadinessProbe = r.ImageProbe
	}
	return &pod.Examine{
		Kind: p.kind, Since: r.Since, Adopted: r.Adopted, FromImage: fromImage,
		Target: pod.Target{ID: r.ID, Addr: s.lastStatus.PodIP, Pod: s.pod, Container: spec},
	}
}

// forwardProbeResult passes a result to the container's worker, unless it is stale.
func (s *state) forwardProbeResult(name string, m pod.Health) []effect {
	p := s.probeOf(name)
	if p == nil || p.current == nil || p.current.Target.ID != m.ID {
		return nil
	}
	return []effect{send{p.container.Name, m}}
}
