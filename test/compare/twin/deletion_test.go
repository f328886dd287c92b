//go:build integration && long

package twin

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
)

// Each case runs on a Troupe node and on a real Kubernetes node. Every wait must succeed on both, and the observed
// values must be equal; see doc.go.

// startPodIgnoringSIGTERM starts a container that records SIGTERM, and exits once the file "exit" exists. The pod is
// named "app". $RECORDER (order_test.go) runs busybox in $DIR, the case's directory on the node, and awaitStep waits
// for a line in the file "steps" there. The argument $DIR/c identifies the container's process.
func (s *side) startPodIgnoringSIGTERM() {
	s.createRecordingPod(`
containers:
- {name: c, $RECORDER, command: [sh, -c, "trap 'echo SIGTERM >>steps' TERM; echo runs >>steps; until [ -e exit ]; do sleep 1; done", $DIR/c]}`)
	s.awaitReady("app")
	s.awaitStep("runs")
	s.requireProcess()
}

func (s *side) requireProcess() {
	if len(s.processes(s.dir()+"/c")) == 0 {
		s.Fatalf("the container has no process")
	}
}

func (s *side) deleteWithGracePeriod(seconds int64) {
	must.Succeed(s, s.pods().Delete(s.ctx, "app", metav1.DeleteOptions{GracePeriodSeconds: &seconds}))
}

func TestForcedDeletionEndsTheProcesses(t *testing.T) {
	compare(t, func(s *side) {
		s.startPodIgnoringSIGTERM()
		s.deleteWithGracePeriod(0)
		_, err := s.pods().Get(s.ctx, "app", metav1.GetOptions{})
		s.observe("error of the next request", err)
		s.awaitNoProcesses()
	})
}

func TestASecondDeletionShortensTheGracePeriod(t *testing.T) {
	compare(t, func(s *side) {
		s.startPodIgnoringSIGTERM()
		s.deleteWithGracePeriod(3600)
		s.awaitStep("SIGTERM")
		s.observe("status after SIGTERM", summarizePod(s.pod("app")))
		s.requireProcess()
		s.deleteWithGracePeriod(1)
		if !s.isTroupe() {
			s.onNode("touch $DIR/exit") // kubelet 1.34 does not interrupt a stop that has begun
		}
		s.awaitGone("app")
		s.awaitNoProcesses()
	})
}

// No container is running, so the pod must finish without waiting for its grace period of an hour. The finalizer keeps
// its last status readable.
func TestDeletionInCrashLoopBackOff(t *testing.T) {
	compare(t, func(s *side) {
		s.createPod("app", `{containers: [{name: c, image: $IMAGE, command: [sh, -c, exit 3]}]}`)
		s.kubectl("patch", "pod", "app", "-p", `{"metadata": {"finalizers": ["example.com/hold"]}}`)
		s.awaitPod("app", "c waits for a restart", func(p *corev1.Pod) bool {
			c := containerStatus(p, "c")
			if s.isTroupe() {
				return summarizeState(c.State) == "waiting(CrashLoopBackOff)"
			}
			return c.RestartCount > 0 && c.State.Running == nil // a busy kubelet never reports its short back-off
		})
		s.deleteWithGracePeriod(3600)
		s.observe("phase", s.awaitPhase("app", corev1.PodFailed, corev1.PodSucceeded).Status.Phase)
		s.kubectl("patch", "pod", "app", "-p", `{"metadata": {"finalizers": null}}`)
		s.awaitGone("app")
	})
}
