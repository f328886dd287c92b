//go:build integration && long

package compose

import (
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

// The worker node comes back from a reboot with containers whose pod no longer exists.
func TestAReturningNodeKeepsTheFilesOfAReplacedContainer(t *testing.T) {
	t.Parallel()
	c := e2e.NewDetectingCluster(t, "silence: 4s")
	c.Containerd = nil // a reboot needs the host's own
	c.Start(1, 1)
	server, worker := c.Hosts[0], c.Hosts[1]
	server.LoadImages("busybox")
	server.Namespace = "wiki"
	p := newProject(t, server, "services: {app: *idle}")
	p.Troupe("cordon", server.Name)
	p.compose("up", "--wait")
	p.Troupe("uncordon", server.Name)
	p.inside("app", "mkdir -p /www; echo before the reboot >/www/upload")
	pod := p.podOf("app")

	worker.Reboot()
	e2e.WaitDeleted(t, server, strings.TrimSpace(pod))
	worker.Up()
	p.expectKeptFile(pod, "before the reboot")
	e2e.WaitOutput(t, server, "<>", "get", "node", worker.Name, "-o", `jsonpath=<{.metadata.annotations.troupe\.sh/kept-files}>`)
}
