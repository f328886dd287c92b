package containerworker

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// A Compose service without "restart: always" stays stopped after exit code 0, which many apps return for the stop signal.
func TestPressureRestartsAContainerWhateverItsExitCode(t *testing.T) {
	s := runningWithProbes(t, corev1.RestartPolicyAlways)
	s.pod.Annotations = map[string]string{dockercompat.RestartAnnotation: dockercompat.RestartOnFailure}
	pressure := pod.Relieve{Resource: corev1.ResourceMemory}
	expectEffects(t, "pressure", s.relieve(pressure, noon), "report, wait 2s killDue, signal terminated")
	expectEffects(t, "pressure while it stops", s.relieve(pressure, noon), "")
	expectEffects(t, "exited", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), "report, launch u1.c.1")
}
