//go:build integration && long

package compose

import (
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

// The project has a second file, which the user forgets.
func TestAServiceOfAnOmittedFileStays(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `
services: {web: {<<: *idle, volumes: ["shared:/shared", "cache:/cache"]}}
volumes: {shared: {}, cache: {}}`)
	p.write("wiki.yaml", `
services:
  wiki: {image: busybox, init: true, command: httpd -f -h /tmp, environment: {A: b}, volumes: ["shared:/shared", "pages:/pages"]}
volumes: {pages: {}}`)
	p.compose("-f", "compose.yaml", "-f", "wiki.yaml", "up")
	p.inside("wiki", "echo notes >/tmp/page")
	wikisObjects := func() string {
		return p.Troupe("get", "deployments,pods,services,secrets,networkpolicies", "-l", "app.kubernetes.io/name=wiki", "-o", "name")
	}
	before := wikisObjects()

	p.mentions(p.compose("up"), "not in the file (wiki)")
	p.mentions(p.compose("run", "--rm", "web", "true"), "not in the file (wiki)")
	e2e.WaitOutput(t, p.Host, "notes", "exec", "deployment/web", "--", "wget", "-qO-", "http://wiki/page")
	p.write(".env", "COMPOSE_IGNORE_ORPHANS=true")
	p.mentions(p.fails("up", "--remove-orphans"), "contradicts")
	if out := p.compose("down", "--volumes"); strings.Contains(out, "--remove-orphans") {
		t.Error("COMPOSE_IGNORE_ORPHANS did not suppress the warning")
	}
	p.expect("the orphan's objects", wikisObjects(), before)
	p.expect("the orphan's file", p.inside("wiki", "cat /tmp/page"), "notes")
	p.expect("PVCs", p.names("pvc"), "pages shared")

	p.write(".env", "COMPOSE_REMOVE_ORPHANS=1")
	p.compose("down", "--remove-orphans=false")
	p.expect("Deployments", p.names("deployments"), "wiki")
	p.compose("down", "--volumes")
	p.expect("objects after the orphan's removal", p.names("all,secrets,networkpolicies,pvc"), "pages")
	p.compose("-p", p.Namespace, "down", "--volumes")
	p.expect("PVCs of the whole project", p.names("pvc"), "")
}

func TestDownSparesTheCopyOfABindMount(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `services: {db: {<<: *idle, volumes: ["./db:/data", /cache]}}`)
	p.write("db/orders", "january\n")
	p.compose("up", "--copy-binds")
	p.inside("db", "echo february >>/data/orders")
	p.mentions(p.compose("down", "--volumes"), "bind-db kept", "delete pvc bind-db")
	p.compose("-p", p.Namespace, "down", "--volumes")
	p.expect("PVCs", p.names("pvc"), "bind-db")
	p.compose("up")
	p.expect("orders", p.inside("db", "cat /data/orders"), "january february")
}
