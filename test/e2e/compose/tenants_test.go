//go:build integration && long

package compose

import (
	"strings"
	"testing"
)

// sibling returns a project with the same files in another namespace, which an administrator runs.
func (p *project) sibling(namespace string) *project {
	h := *p.Host
	h.Namespace = namespace
	other := newProject(p.t, &h, "")
	other.write("compose.yaml", p.read("compose.yaml"))
	return other
}

func TestAProjectKeepsItsHostAndPortsWhileItIsDown(t *testing.T) {
	t.Parallel()
	tenant := newTenantProject(t, `services: {web: {<<: *idle, ports: ["8080:80"], x-troupe: {host: shop.test}}}`)
	shop, successor := tenant.sibling("shop"), tenant.sibling("successor")
	expectRefusal := func() {
		t.Helper()
		tenant.mentions(tenant.fails("up"), "nothing was changed", "shop.test belongs to a Compose project", "8080/TCP belongs to a Compose project")
	}
	shop.compose("up")
	expectRefusal()
	shop.compose("down")
	expectRefusal()
	shop.compose("down")
	shop.compose("up")
	shop.expect("ConfigMaps", strings.ReplaceAll(shop.names("configmaps"), "kube-root-ca.crt", ""), "")

	t.Log("an editor of the namespace can take them over")
	shop.compose("down", "web")
	successor.compose("up")
	expectRefusal()
	successor.compose("down", "--volumes")
	expectRefusal()
	shop.compose("down", "--volumes")
	tenant.compose("up")

	t.Log("a refused project does not wait for them")
	shop.define(`services: {web: {<<: *idle, x-troupe: {host: shop.test, port: 80}}}`)
	shop.mentions(shop.fails("up"), "cannot be published")
	shop.expect("Ingresses", shop.names("ingresses"), "")
}

func TestASecondContainerOfOneNameCannotJoinANetwork(t *testing.T) {
	t.Parallel()
	live := newProject(t, startConnected(t, "busybox"), `
services: {web: {<<: *idle, container_name: shop-web, networks: [default, proxy]}}
networks: {proxy: {external: true}}`)
	duplicate := live.sibling("copy")
	live.compose("up")
	live.compose("run", "--rm", "web", "true")
	duplicate.mentions(duplicate.fails("up"), "nothing was changed", `already has the container name "shop-web"`)
	duplicate.write("compose.override.yaml", "services: {web: {networks: !override [default]}}")
	duplicate.compose("up")
}

func TestATenantsRunPrintsNoWarning(t *testing.T) {
	t.Parallel()
	p := newTenantProject(t, `services: {web: {<<: *idle, environment: [A=1]}}`)
	p.compose("up")
	p.expect("output", p.compose("run", "--rm", "web", "echo", "ran"), "ran")
}
