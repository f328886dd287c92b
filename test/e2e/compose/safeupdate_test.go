//go:build integration && long

package compose

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// useEditRole runs the project's later commands as a user who can only edit its namespace.
func (p *project) useEditRole() {
	kubeconfig := filepath.Join(p.t.TempDir(), "kubeconfig")
	p.Troupe("credential", "create", "--user", "ann", kubeconfig)
	p.Troupe("create", "rolebinding", "edit", "--clusterrole", "edit", "--user", "ann")
	p.flags = []string{"--kubeconfig", kubeconfig, "-n", p.Namespace}
}

func TestForceRecreateReplacesPodsOnce(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `
services:
  migrate: {image: busybox, command: "true"}
  app: {<<: *idle, restart: always, depends_on: {migrate: {condition: service_completed_successfully}}}
  proxy: {<<: *idle, restart: always, depends_on: {app: {condition: service_started, restart: true}}}`)
	p.compose("up")
	p.expect("replaced without names", p.replacedBy("up", "--force-recreate"), "app migrate proxy")
	p.expect("replaced with a name", p.replacedBy("up", "--force-recreate", "app"), "app")
	p.expect("replaced by a plain up", p.replacedBy("up"), "")
}

func TestATenantStoresRegistryCredentials(t *testing.T) {
	t.Parallel()
	certs := t.TempDir()
	h := e2e.StartWith(t, lab.Options{Switch: lab.NewSwitch(t), Containerd: lab.StartContainerd(t), Flags: []string{"--certs-dir", certs}})
	h.Namespace = "team"
	h.Troupe("create", "namespace", h.Namespace)
	registry := h.StartRegistry(certs, "docker.io", "https")
	e2e.PushImage(t, registry, "ann/app:1", "busybox")
	registry.Require("ann/app", container.Auth{Username: "ann", Password: "right"})
	p := newProject(t, h, `
services:
  app: {<<: *idle, image: "ann/app:1", restart: always}
  once: {image: "ann/app:1", command: "true", restart: "no"}`)
	p.useEditRole()
	upWithPassword := func(password string) ([]byte, error) {
		p.write("docker/config.json", fmt.Sprintf(`{"auths": {
			"https://index.docker.io/v1/": {"username": "ann", "password": %q},
			"unrelated.test": {"username": "ann", "password": "other"}}}`, password))
		c := p.command("up", "--with-registry-auth")
		c.Env = append(c.Env, "DOCKER_CONFIG="+filepath.Join(p.dir, "docker"))
		return c.CombinedOutput()
	}
	p.mentions(p.fails("up"), "--with-registry-auth")
	if out, err := upWithPassword("wrong"); err == nil {
		t.Fatalf("up succeeded with a wrong password:\n%s", out)
	}
	if out, err := upWithPassword("right"); err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}

	t.Log("a plain up keeps the credentials, and gives them to a new service")
	p.write("compose.override.yaml", `services: {added: {image: "ann/app:1", command: "true", restart: "no", pull_policy: always}}`)
	p.expect("replaced", p.replacedBy("up"), "")
	stored := p.Troupe("get", "secret", "team-registry-auth", "-o", `go-template={{index .data ".dockerconfigjson" | base64decode}}`)
	p.expect("stored credentials", stored, `{"auths":{"index.docker.io":{"username":"ann","password":"right"}}}`)
	p.compose("down")
	p.expect("Secrets after down", p.names("secrets"), "")
}

func TestNoServiceStopsForAPodThatCannotRun(t *testing.T) {
	t.Parallel()
	p := newProject(t, startConnected(t, "busybox"), `
services: {db: {<<: *idle, restart: always, mem_limit: 64m, volumes: ["data:/data", "./init.sql:/init.sql:ro"]}}
volumes: {data: {}}`)
	p.write("init.sql", "select 1;")
	p.Troupe("create", "quota", "small", "--hard", "limits.memory=100Mi,pods=1")
	p.compose("up", "--copy-binds")
	original := p.podOf("db")
	override := func(keys string) { p.write("compose.override.yaml", "services: {db: {"+keys+"}}") }

	p.Troupe("cordon", p.Name)
	p.compose("up") // keeps the copied file, and so the pod
	p.mentions(p.fails("up", "--force-recreate"), "is cordoned", "nothing was changed")
	p.Troupe("uncordon", p.Name)
	for keys, want := range map[string]string{
		"platform: linux/s390x": "kubernetes.io/arch=s390x",
		"gpus: all":             "leaves 0 of nvidia.com/gpu",
		`deploy: {resources: {reservations: {cpus: "999"}}}`: "the pod needs 999",
	} {
		override(keys)
		p.mentions(p.fails("up"), want)
	}
	p.useEditRole()
	override("runtime: absent")
	p.mentions(p.fails("up"), "cannot run", "RuntimeClass")
	override("mem_limit: 200m")
	p.mentions(p.fails("up"), "ResourceQuota small leaves 100Mi")
	p.expect("pod after the refusals", p.podOf("db"), original)

	t.Log("the old pod's share of the quota counts as free")
	override("mem_limit: 100m")
	p.expect("replaced", p.replacedBy("up"), "db")
}

func TestThePrintedCommandsAdoptOrphanedData(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "busybox")
	snapshot := filepath.Join(t.TempDir(), "snapshot")
	h.Troupe("snapshot", "save", snapshot)
	h.Namespace = "shop"
	p := newProject(t, h, `
services: {app: {<<: *idle, restart: always, volumes: ["data:/data"]}}
volumes: {data: {}}`)
	p.compose("up")
	p.inside("app", "echo order >/data/orders")
	h.Troupe("snapshot", "restore", snapshot)
	e2e.WaitOutput(t, h, "Orphaned", "volume", "ls", "-A")

	refusal := p.fails("up")
	p.mentions(refusal, "nothing was changed", "volume rm-orphan")
	for line := range strings.Lines(refusal) {
		if args, ok := strings.CutPrefix(line, "  troupe "); ok {
			h.Troupe(strings.Fields(args)...)
		}
	}
	p.compose("up")
	p.expect("adopted file", p.inside("app", "cat /data/orders"), "order")
}

func TestNoDepsLeavesDependenciesAlone(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `
services:
  db: {<<: *idle, restart: always}
  app: {<<: *idle, restart: always, depends_on: {db: {condition: service_started, restart: true}}}
  nginx: {<<: *idle, restart: always, depends_on: [app]}`)
	p.compose("up", "--no-deps", "app")
	p.expect("Deployments", p.names("deployments"), "app")
	p.compose("up")
	p.expect("replaced without an edit", p.replacedBy("up", "--no-deps", "app", "nginx"), "")
	p.write("compose.override.yaml", "services: {app: {environment: [A=1]}, nginx: {environment: [A=1]}}")
	p.expect("replaced for nginx", p.replacedBy("up", "--no-deps", "nginx"), "nginx")
	p.expect("replaced for app", p.replacedBy("up", "--no-deps", "app"), "app")
	p.expect("replaced by a plain up", p.replacedBy("up"), "")
}

func TestDockersFlagsAreAcceptedOrNameAReplacement(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), "services: {app: *idle}")
	p.compose("--progress", "plain", "up", "-d", "--quiet-pull")
	p.mentions(p.fails("up", "--scale", "app=2"), `"scale" in the file`)
	p.mentions(p.fails("stop", "-t", "1"), "stop_grace_period")
}
