//go:build integration && long

package compose

import (
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/troupe-sh/troupe/runtime/container/suite"
	"github.com/troupe-sh/troupe/test/e2e"
)

// newProject writes a Compose file, in which *idle is a BusyBox service that runs until it is stopped.
// p.compose and p.fails run "troupe compose" in its directory, and require success and failure respectively.

// replacedBy runs a command, and returns the services whose pods it replaced. Both app and follower depend on db,
// but only follower asks to restart with it.
func TestUpChangesOnlyWhatChanged(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `
services:
  db: {<<: *idle, environment: ["VERSION=${VERSION:-1}"]}
  follower: {<<: *idle, depends_on: {db: {condition: service_started, restart: true}}}
  migrate: {image: busybox, command: "true ${SCHEMA:-1}"}
  app: {<<: *idle, depends_on: {db: {condition: service_started}, migrate: {condition: service_completed_successfully}}}`)
	p.compose("up")
	p.expect("replaced without a change", p.replacedBy("up"), "")
	p.mentions(p.compose("up"), "job/migrate is unchanged and does not run again", "compose run --rm")
	p.write("next.env", "VERSION=2")
	p.expect("replaced for db's variable", p.replacedBy("--env-file", "next.env", "up"), "db follower")
	p.write("next.env", "VERSION=2\nSCHEMA=2")
	p.expect("replaced for the Job's command", p.replacedBy("up", "--env-file", "next.env"), "migrate")
}

// Adding x-troupe.sleep gives the headless Service a cluster IP, for which it must be re-created.
func TestUpLetsAServiceSleep(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `
services:
  web: {image: busybox, command: httpd -f -p 8080 -h /etc, stop_grace_period: 1s, expose: [8080]}
  client: {<<: *idle, depends_on: [web]}`)
	p.compose("up")
	p.write("compose.override.yaml", "services: {web: {x-troupe: {sleep: 1s}}}")
	p.compose("up", "--wait")
	e2e.WaitOutput(t, p.Host, "Sleeping", "get", "deployment", "web")
	state := func() string {
		return p.Troupe("get", "deployment", "web", "-o", "jsonpath={.metadata.generation} {.metadata.annotations}")
	}
	before := state()
	p.mentions(p.compose("up", "--wait"), "web: sleeping")
	p.expect("the sleeping Deployment", state(), before)
	p.mentions(p.inside("client", "wget -qO- http://web:8080/hosts"), "localhost")
}

// "old" leaves the file. Its PVC, the service of an inactive profile, and a Secret of someone else must stay.
func TestUpPrunesOnlyServicesThatLeftTheFile(t *testing.T) {
	t.Parallel()
	const remaining = `
volumes: {data: {}}
services:
  db: *idle
  app: {<<: *idle, depends_on: [db]}
  debug: {<<: *idle, profiles: [tools]}
`
	p := newProject(t, e2e.Shared(t), remaining+`  old: {<<: *idle, environment: {A: b}, volumes: ["data:/data"]}`)
	p.Troupe("create", "secret", "generic", "foreign")
	p.compose("up", "app")
	p.expect("a service and its dependency", p.names("deployments,pvc"), "app db")
	p.compose("up", "debug", "old")
	p.define(remaining)
	p.compose("up", "db")
	p.mentions(p.compose("--profile", "tools", "up"), "not in the file (old)", "up --remove-orphans")
	p.expect("before pruning", p.names("deployments"), "app db debug old")
	p.compose("up", "--remove-orphans", "db")
	p.expect("after pruning", p.names("deployments,secrets,pvc"), "app db debug  foreign  data")
	p.compose("down", "app")
	p.expect("after removing one service", p.names("deployments"), "db debug")
	p.dir = t.TempDir() // without a file
	p.compose("-p", p.Namespace, "down")
	p.expect("after down", p.names("all,secrets,pvc"), "foreign data")
}

// Two apps are in different directories with the same base name, which is the default project name.
func TestAnotherDirectoryMustNameTheProject(t *testing.T) {
	t.Parallel()
	const shopFile = `services: {shop: {<<: *idle, volumes: ["data:/data"], x-troupe: {size: 16Mi}}}` + "\nvolumes: {data: {}}"
	p := newProject(t, e2e.Shared(t), shopFile)
	p.compose("up")
	blog := newProject(t, p.Host, "services: {blog: *idle}")
	p.mentions(blog.fails("up"), "another file", p.dir)
	p.mentions(blog.fails("down"), "another file")
	p.expect("Deployments", p.names("deployments"), "shop")

	t.Log("a second checkout needs -p only once, and restarts nothing")
	checkout := newProject(t, p.Host, shopFile)
	p.expect("replaced", checkout.replacedBy("-p", p.Namespace, "up"), "")
	checkout.compose("down")

	t.Log("the stopped project's PVC is protected too, except from a file that names the project")
	p.mentions(blog.fails("down", "--volumes"), "another file")
	p.expect("PVCs", p.names("pvc"), "data")
	newProject(t, p.Host, shopFile+"\nname: "+p.Namespace).compose("down", "--volumes")
	p.expect("PVCs after down --volumes", p.names("pvc"), "")
}

func TestUpContinuesFromConvertedManifests(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `services: {app: {<<: *idle, environment: {A: b}, volumes: [/data]}}`)
	for _, format := range []string{"yaml", "json"} {
		p.TroupeIn(p.TroupeIn(p.read("compose.yaml"), "compose", "-p", p.Namespace, "-f", "-", "convert", "-o", format), "apply", "-f", "-")
	}
	e2e.WaitOutput(t, p.Host, "1/1", "get", "deployment", "app")
	p.expect("replaced", p.replacedBy("up"), "")

	t.Log("a field that apply has set is removed when it leaves the file")
	p.define(`services: {app: {<<: *idle, environment: {A: b}}}`)
	p.compose("up")
	p.expect("volumes", p.Troupe("get", "deployment", "app", "-o", "jsonpath={.spec.template.spec.volumes}"), "")

	t.Log("a field that the user applies later stays")
	p.TroupeIn("apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: app, labels: {team: sales}}", "apply", "-f", "-")
	p.compose("up")
	p.expect("label", p.Troupe("get", "deployment", "app", "-o", "jsonpath={.metadata.labels.team}"), "sales")
}

// The lab has no Docker engine. A script takes its place: it records "build", and answers "save" with a prepared archive.
func TestUpBuildsAndPushes(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t).For(t), `services: {web: {build: {context: src, target: final, args: {A: b}}}, other: *idle}`)
	p.write("src/Dockerfile", "FROM busybox AS final")
	p.Options.Env = []string{"PATH=" + filepath.Join(p.dir, "bin")}
	p.mentions(p.fails("up"), "neither docker nor podman")
	p.write("bin/podman", "#!/bin/sh\nexit 1")
	p.mentions(p.fails("up"), `service "web": podman build`)
	p.expect("objects after a failed build", p.names("all"), "")

	p.write("bin/docker", "#!/bin/sh\n"+`case $1 in build) echo "$@" >>builds ;; save) /bin/cat image.tar ;; esac`)
	prepare := func(version string) {
		archive, err := suite.Busybox("web", v1.Config{Cmd: []string{"/bin/sh", "-c", "sleep 3600"}, Env: []string{"PATH=/bin", "VERSION=" + version}, StopSignal: "SIGKILL"})
		if err != nil {
			t.Fatal(err)
		}
		p.write("image.tar", string(archive))
	}
	prepare("1")
	p.compose("up")
	p.mentions(p.read("builds"), "--target=final", "--build-arg=A=b", "--file="+p.dir+"/src/Dockerfile", "--platform=linux/")
	p.expect("replaced for the same image", p.replacedBy("up", "--build"), "")
	prepare("2")
	p.expect("replaced without --build", p.replacedBy("up"), "")
	p.expect("replaced for a new image", p.replacedBy("up", "--build"), "web")
	p.expect("version", p.Troupe("exec", strings.TrimSpace(p.podOf("web")), "--", "sh", "-c", "echo $VERSION"), "2")
}

// Like the real one, "nginx" looks up its backend only when it starts. The old backend takes 3 seconds to stop.
func TestClientsFollowAReplacedBackend(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `
services:
  backend: &backend {image: busybox, command: httpd -f -h /etc, stop_grace_period: 3s, environment: ["VERSION=${VERSION:-1}"], x-troupe: {stable_ip: false}}
  stable: {<<: *backend, expose: [80], x-troupe: {stable_ip: true}}
  client: {<<: *idle, depends_on: [backend, stable]}
  nginx:
    image: busybox
    init: true
    command: sh -c 'nslookup -type=a backend.${COMPOSE_PROJECT_NAME}.svc.cluster.local >/tmp/lookup; touch /tmp/done; exec sleep 3600'
    healthcheck: {test: cat /tmp/done, interval: 1s}
    depends_on: [backend]`)
	p.compose("up")
	stableIP := p.Troupe("get", "service", "stable", "-o", "jsonpath={.spec.clusterIP}")
	p.write(".env", "VERSION=2")
	p.mentions(p.compose("up", "--wait"), `service "backend" has a new IP address`, `compose restart client"`)
	resolved := p.Troupe("exec", strings.TrimSpace(p.podOf("nginx")), "--", "sed", "-n", "/^Name:/,$s/^Address://p", "/tmp/lookup")
	p.expect("nginx's backends", resolved, p.Troupe("get", "pod", strings.TrimSpace(p.podOf("backend")), "-o", "jsonpath={.status.podIP}"))
	e2e.WaitOutput(t, p.Host, "localhost", "exec", "deployment/client", "--", "wget", "-qO-", "http://"+stableIP+"/hosts")
}
