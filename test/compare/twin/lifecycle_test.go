//go:build integration && long

package twin

import (
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	corev1 "k8s.io/api/core/v1"
)

// Each case runs on a Troupe node and on a real Kubernetes node, and the observed values must be equal; see doc.go.
// $IMAGE is busybox, and loadImage loads a variant of it with the given tag. $DIR is the case's directory on the node.

func TestExitCode(t *testing.T) {
	compare(t, func(s *side) {
		image := s.loadImage("1", func(c *v1.Config) { c.Cmd = []string{"sh", "-c", "echo failing; exit 3"} })
		s.createPod("app", `{restartPolicy: Never, containers: [{name: c, image: "`+image+`"}]}`)
		s.observe("status", summarizePod(s.awaitPhase("app", corev1.PodFailed)))
		s.observe("log", s.logs("app", "c"))
	})
}

// restartAgent kills and restarts Troupe's agent or kubelet, so no other case can run in parallel. A restart of the
// container would lose the file in its /tmp.
func TestPodSurvivesAgentRestart(t *testing.T) {
	compareAlone(t, func(s *side) {
		s.onNode("echo from the node >$DIR/file")
		s.apply(`
apiVersion: v1
kind: Pod
metadata: {name: app}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: host, hostPath: {path: $DIR}}]
  containers: [{name: c, image: $IMAGE, command: [sleep, "3600"], volumeMounts: [{name: host, mountPath: /host}]}]`)
		s.awaitRunning("app", "c", 0)
		s.exec("app", "c", "cp /host/file /tmp")
		s.restartAgent(s)
		s.observe("status", summarizePod(s.awaitReady("app")))
		s.observe("file", s.exec("app", "c", "cat /tmp/file"))
		s.kubectl("delete", "pod", "app", "--wait=false")
		s.awaitGone("app")
	})
}
