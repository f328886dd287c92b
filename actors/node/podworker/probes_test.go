package podworker

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// Each probe has an actor, such as "c.liveness" for container c. pod.Examine starts it, and pod.Rest pauses it.
// stateWith (state_test.go) builds the pod worker's state. A container that "runs" has not passed its startup probe.

// withProbes returns a state whose container c waits, and whose three probe actors have started.
func withProbes(t *testing.T) *state {
	t.Helper()
	s := stateWith(active, "main c waits")
	c := &s.pod.Spec.Containers[0]
	c.StartupProbe, c.LivenessProbe, c.ReadinessProbe = &corev1.Probe{}, &corev1.Probe{}, &corev1.Probe{}
	expectEffects(t, "the probes' actors", s.spawnProbes(), "spawnProbe, spawnProbe, spawnProbe")
	for _, p := range s.probes {
		expectEffects(t, "the start of "+p.name, s.childStarted(p.name, noon), "")
	}
	return s
}

// probesAfter sets the state of container c, and returns the messages to its probes.
func probesAfter(s *state, id, how string) []effect {
	s.children["c"].report = reportOf(how)
	s.children["c"].report.ID = id
	return s.syncProbes()
}

func TestProbesFollowTheirContainer(t *testing.T) {
	const examineBoth = "tell c.liveness pod.Examine, tell c.readiness pod.Examine"
	s := withProbes(t)
	expectEffects(t, "running", probesAfter(s, "u1.c.0", "runs"), "tell c.startup pod.Examine")
	expectEffects(t, "started", probesAfter(s, "u1.c.0", "started"), "tell c.startup pod.Rest, "+examineBoth)
	expectEffects(t, "the same report", probesAfter(s, "u1.c.0", "started"), "")
	expectEffects(t, "the next attempt", probesAfter(s, "u1.c.1", "started"), examineBoth)
	expectEffects(t, "a restarted probe actor", s.childStarted("c.liveness", noon), "tell c.liveness pod.Examine")
	s.setPhase(stopping)
	expectEffects(t, "terminating", s.syncProbes(), "tell c.liveness pod.Rest")
	s.setPhase(finishing)
	expectEffects(t, "terminated", s.syncProbes(), "tell c.readiness pod.Rest")
}

func TestProbesPauseWhileTheirContainersWorkerRestarts(t *testing.T) {
	s := withProbes(t)
	probesAfter(s, "u1.c.0", "started")
	expectEffects(t, "the restart", s.childStarted("c", noon), "tell c.liveness pod.Rest, tell c.readiness pod.Rest, lookupContainers")
}

func TestOnlyCurrentProbeResultsAreForwarded(t *testing.T) {
	s := withProbes(t)
	probesAfter(s, "u1.c.1", "started")
	for _, c := range []struct{ name, probe, id, want string }{
		{"a current result", "c.liveness", "u1.c.1", "tell c pod.Health"},
		{"of the previous attempt", "c.liveness", "u1.c.0", ""},
		{"of a paused probe", "c.startup", "u1.c.1", ""},
		{"of an unknown probe", "d.liveness", "u1.c.1", ""},
	} {
		expectEffects(t, c.name, s.forwardProbeResult(c.probe, pod.Health{ID: c.id}), c.want)
	}
}

// The container's worker reports its image's HEALTHCHECK as ImageProbe.
func TestAnImagesHealthcheckBecomesAReadinessProbe(t *testing.T) {
	s, r := stateWith(active, "main c waits"), reportOf("started")
	s.startEligible()
	r.ImageProbe = &corev1.Probe{}
	expectEffects(t, "the first report", s.containerReported("c", *r, noon), "report, spawnProbe")
	expectEffects(t, "the same report", s.containerReported("c", *r, noon), "")
	sent := effectsOf[send](s.childStarted("c.readiness", noon))
	if len(sent) != 1 || sent[0].message.(pod.Examine).Target.Container.ReadinessProbe != r.ImageProbe {
		t.Errorf("got %+v, want a request to run the image's probe", sent)
	}
}
