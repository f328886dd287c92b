//go:build integration && long

package compose

import (
	"net/http"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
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

// The server listens 2 seconds after its start, so a connection that is forwarded before it is ready is refused.
// Without sleep, a service with a volume does get such connections. "up" must undo that, even after "convert | apply".
func TestASleepingServiceAnswersTheFirstRequestToItsPublishedPort(t *testing.T) {
	t.Parallel()
	network := lab.NewSwitch(t)
	node := e2e.StartWith(t, lab.Options{Switch: network, Containerd: lab.StartContainerd(t)}, "busybox")
	node.Namespace = "sleeper"
	p := newProject(t, node, `
services:
  web:
    image: busybox
    init: true
    command: sh -c 'sleep 2; exec httpd -f -h /etc'
    ports: ["8181:80"]
    volumes: [/data]
    x-troupe: {size: 16Mi}`)
	p.TroupeIn(p.TroupeIn(p.read("compose.yaml"), "compose", "-p", p.Namespace, "-f", "-", "convert"), "apply", "-f", "-")
	p.expect("forwards to unready pods", p.Troupe("get", "service", "web-published", "-o", "jsonpath={.spec.publishNotReadyAddresses}"), "true")
	p.write("compose.override.yaml", "services: {web: {x-troupe: {sleep: 2s}}}")
	p.compose("up", "--wait")
	e2e.WaitOutput(t, node, "Sleeping", "get", "deployment", "web")
	p.Troupe("wait", "--for=delete", "pod", "-l", "app.kubernetes.io/name=web", "--timeout=2m")

	visitor := lab.NewHost(t, lab.Options{Switch: network}).HTTP()
	visitor.Timeout = e2e.Timeout
	response, err := visitor.Get("http://" + node.Addr.String() + ":8181/hosts")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Errorf("got status %s", response.Status)
	}
}

// httpd logs the source address of each request. As in Docker, an unhealthy service gets requests too.
func TestAPublishedPortKeepsTheClientsAddress(t *testing.T) {
	t.Parallel()
	network := lab.NewSwitch(t)
	node := e2e.StartWith(t, lab.Options{Switch: network, Containerd: lab.StartContainerd(t)}, "busybox")
	node.Namespace = "addresses"
	p := newProject(t, node, `
services:
  everywhere: {image: busybox, init: true, command: httpd -f -v -h /etc, ports: ["8181:80"]}
  unhealthy: {image: busybox, init: true, command: httpd -f -v -h /etc, ports: ["8183:80"], scale: 2, healthcheck: {test: "false"}}
  here: {image: busybox, init: true, command: httpd -f -v -h /etc, ports: ["`+node.Addr.String()+`:8182:80"]}`)
	p.compose("up")

	visitor := lab.NewHost(t, lab.Options{Switch: network})
	for service, port := range map[string]string{"everywhere": "8181", "here": "8182", "unhealthy": "8183"} {
		lab.Eventually(t, e2e.Timeout, service+" responds", func() error {
			response, err := visitor.HTTP().Get("http://" + node.Addr.String() + ":" + port + "/hosts")
			if err != nil {
				return err
			}
			return response.Body.Close()
		})
		e2e.WaitOutput(t, node, visitor.Addr.String(), "logs", "-l", "app.kubernetes.io/name="+service)
	}
}
