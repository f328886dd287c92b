//go:build integration && long

package compose

import (
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

// The first host port changes the Deployment's strategy to Recreate. With the second one for the same container
// port, server-side apply no longer accepts the Deployment.
func TestUpAddsAndRemovesHostPorts(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), "services: {web: *idle}")
	p.compose("up")
	for _, step := range []struct{ ports, want string }{
		{`["18101:80"]`, "18101"},
		{`["18101:80", "18102:80"]`, "18101 18102"},
		{`[]`, ""},
	} {
		p.define("services: {web: {<<: *idle, ports: " + step.ports + "}}")
		p.compose("up")
		p.expect("host ports", p.Troupe("get", "deployment", "web", "-o", "jsonpath={..hostPort}"), step.want)
		p.expect("replaced by another up", p.replacedBy("up"), "")
	}
}
