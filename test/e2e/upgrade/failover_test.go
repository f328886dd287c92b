//go:build integration && long

package upgrade_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
)

// The cluster's failure detection is slow, so only the shutdown itself can move the pods. This is a graceful node
// shutdown, so even a StatefulSet's pod moves. The node accepts pods again when it returns.
func TestAShutdownMovesPodsWithoutLosingRequests(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 1, 1) // one server and one worker
	server, worker := c.Hosts[0], c.Hosts[1]
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	server.Troupe("cordon", server.Name)
	server.TroupeIn(`
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec: {containers: [{name: c, image: troupe-test, imagePullPolicy: Never, args: [serve]}]}
`, "apply", "-f", "-")
	e2e.WaitReady(t, server, "db", 1)
	server.Troupe("uncordon", server.Name)
	// The four pods of web run on both nodes, while db-0 is on the worker. StopAndCheck fails if any request has
	// failed.
	url := e2e.DeployWeb(t, server, 4)
	e2e.WaitRoundRobin(t, server, url, 4)
	traffic := e2e.StartTraffic(t, server, url)
	traffic.WaitResponses(t, 20)

	worker.Down("--host-shutdown")
	if left := server.Troupe("get", "pods", "-o", "name", "--field-selector=spec.nodeName="+worker.Name); left != "" {
		t.Errorf("still on %s:\n%s", worker.Name, left)
	}
	e2e.WaitReady(t, server, "web", 4)
	e2e.WaitPod(t, server, "db-0", "runs on the other node", func(p *corev1.Pod) bool { return p.Spec.NodeName == server.Name && e2e.IsReady(p) })
	traffic.WaitResponses(t, 20)
	traffic.StopAndCheck(t)

	worker.Up()
	worker.LoadImages("busybox")
	startPod(t, server, worker.Name)
}
