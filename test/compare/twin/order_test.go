//go:build integration && long

package twin

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/internal/must"
)

// Each case runs on a Troupe node and on a real Kubernetes node, and the observed values must be equal; see doc.go.
// $IMAGE is busybox, and $DIR is the case's directory on the node.

// createRecordingPod creates the pod "app". In spec, $RECORDER gives a container the image, and the case's directory
// as its working directory, where it appends to the file "steps". $IDLE is a loop that lets a shell run its traps.
func (s *side) createRecordingPod(spec string) {
	s.createPod("app", "volumes: [{name: d, hostPath: {path: $DIR}}]"+strings.NewReplacer(
		"$RECORDER", "image: $IMAGE, workingDir: /d, volumeMounts: [{name: d, mountPath: /d}]",
		"$IDLE", "while true; do sleep 1000 & wait; done",
	).Replace(spec))
}

// awaitStep returns the recorded steps once they include step.
func (s *side) awaitStep(step string) (steps string) {
	s.await("the step "+step, func() error {
		if steps = s.onNode("touch $DIR/steps; cat $DIR/steps"); !strings.Contains(steps, step) {
			return fmt.Errorf("the steps are %q", steps)
		}
		return nil
	})
	return steps
}

// "hook" must precede "app", although the hook takes 8 s. A container whose image is missing must not block the others.
func TestPostStartHoldsTheNextContainer(t *testing.T) {
	compare(t, func(s *side) {
		s.createRecordingPod(`
containers:
- {name: absent, image: "absent:1", imagePullPolicy: Never, lifecycle: {postStart: {sleep: {seconds: 1}}}}
- {name: proxy, $RECORDER, command: [sleep, "3600"], lifecycle: {postStart: {exec: {command: [sh, -c, "sleep 8; echo hook >>steps"]}}}}
- {name: app, $RECORDER, command: [sh, -c, "echo app >>steps; $IDLE"]}`)
		s.observe("steps", s.awaitStep("app"))
	})
}

// The hook fails only the first time, when mkdir succeeds. The app must wait for the sidecar's second run.
func TestASidecarWhosePostStartFailedHasNotStarted(t *testing.T) {
	compare(t, func(s *side) {
		s.createRecordingPod(`
terminationGracePeriodSeconds: 8
initContainers:
- {name: proxy, $RECORDER, restartPolicy: Always, command: [sleep, "3600"],
   lifecycle: {postStart: {exec: {command: [sh, -c, "echo hook >>steps; ! mkdir failed-once"]}}}}
containers: [{name: app, $RECORDER, command: [sh, -c, "echo app >>steps; $IDLE"]}]`)
		s.observe("steps", s.awaitStep("app"))
	})
}

// The app exits only after the sidecar's preStop hook, and the sidecar must get SIGTERM only after the app has exited.
func TestASidecarsPreStopRunsWhileTheAppStops(t *testing.T) {
	compare(t, func(s *side) {
		s.createRecordingPod(`
terminationGracePeriodSeconds: 90
initContainers:
- {name: proxy, $RECORDER, restartPolicy: Always, command: [sh, -c, "trap 'echo proxy exits >>steps; exit' TERM; $IDLE"],
   lifecycle: {preStop: {exec: {command: [sh, -c, "echo drained >>steps"]}}}}
containers:
- {name: app, $RECORDER, command: [sh, -c, "echo runs >>steps; until grep drained steps; do sleep 1; done; sleep 3; echo app exits >>steps"]}`)
		s.awaitReady("app")
		s.awaitStep("runs")
		s.kubectl("delete", "pod", "app", "--wait=false")
		s.observe("steps", s.awaitStep("proxy exits"))
	})
}

// The liveness probe fails once the container has written "steps". The exit code 7 shows that it got SIGTERM.
func TestARestartWithoutGracePeriodSendsTheStopSignal(t *testing.T) {
	compare(t, func(s *side) {
		s.createRecordingPod(`
terminationGracePeriodSeconds: 0
restartPolicy: Never
containers:
- {name: c, $RECORDER, command: [sh, -c, "trap 'exit 7' TERM; echo runs >>steps; $IDLE"],
   lifecycle: {preStop: {exec: {command: [sh, -c, "echo hook >>steps"]}}},
   livenessProbe: {exec: {command: [test, "!", -e, steps]}, periodSeconds: 2, timeoutSeconds: 60, failureThreshold: 1}}`)
		s.observe("status", summarizePod(s.awaitPhase("app", corev1.PodFailed)))
		s.observe("steps", s.awaitStep("runs"))
	})
}

// The message has almost 9,000 bytes, and the limit is 4096.
func TestALongTerminationMessageKeepsItsEnd(t *testing.T) {
	compare(t, func(s *side) {
		s.createPod("app", `{restartPolicy: Never, containers: [{name: c, image: $IMAGE, command: [sh, -c, "seq -s , 2000 >/dev/termination-log"]}]}`)
		s.observe("message", containerStatus(s.awaitPhase("app", corev1.PodSucceeded), "c").State.Terminated.Message)
	})
}

// The patches race with the node's own status updates while the pod starts.
func TestTheNodeKeepsOtherWritersConditions(t *testing.T) {
	compare(t, func(s *side) {
		s.createPod("app", `{containers: [{name: c, image: $IMAGE, command: [sleep, "3600"]}]}`)
		for i := range 40 {
			patch := fmt.Appendf(nil, `{"status": {"conditions": [{"type": "example.com/gate-%d", "status": "True"}]}}`, i)
			_, err := s.pods().Patch(s.ctx, "app", types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status")
			must.Succeed(s, err)
		}
		s.observe("conditions", len(s.awaitReady("app").Status.Conditions))
	})
}

// restartable (mounts_test.go) is the container "c", which requestExit stops. The resize follows its first restart.
func TestTheCPULimitShrinksAfterARestart(t *testing.T) {
	compare(t, func(s *side) {
		s.createPod("app", `containers: [{`+restartable+`, resources: {requests: {cpu: 10m}, limits: {cpu: 500m}}}]`)
		s.awaitReady("app")
		s.requestExit()
		s.awaitRunning("app", "c", 1)
		s.kubectl("patch", "pod", "app", "--subresource=resize", "-p", "spec: {containers: [{name: c, resources: {limits: {cpu: 300m}}}]}")
		pod := s.awaitPod("app", "the resize is complete", func(p *corev1.Pod) bool {
			for _, c := range p.Status.Conditions {
				if c.Type == corev1.PodResizeInProgress {
					return false
				}
			}
			actual := containerStatus(p, "c").Resources
			return actual != nil && actual.Limits.Cpu().MilliValue() == 300
		})
		s.observe("status", summarizePod(pod))
	})
}
