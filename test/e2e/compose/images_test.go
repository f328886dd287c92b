//go:build integration && long

package compose

import (
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/suite"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const versionedProject = `
services:
  migrate: {image: "far.test/app:1", command: "true"}
  app: {image: "far.test/app:1", restart: always, depends_on: {migrate: {condition: service_completed_successfully}}}`

func versionConfig(version string) v1.Config {
	return v1.Config{Cmd: []string{"/bin/sleep", "3600"}, StopSignal: "SIGKILL", Env: []string{"PATH=/bin", "VERSION=" + version}}
}

func publishVersion(t *testing.T, r *suite.Registry, version string) {
	must.Succeed(t, r.Push("app:1", must.Get(suite.BusyboxImage(versionConfig(version)))(t)))
}

// versionArchive returns the path of an archive with the image of versionedProject.
func (p *project) versionArchive(version string) string {
	p.write("app.tar", string(must.Get(suite.Busybox("far.test/app:1", versionConfig(version)))(p.t)))
	return filepath.Join(p.dir, "app.tar")
}

// expectVersion waits until the service app has one pod, which is ready, and checks its image.
func (p *project) expectVersion(when, want string) {
	p.t.Helper()
	e2e.WaitOutput(p.t, p.Host, "<true>", "get", "pods", "-l", "app.kubernetes.io/name=app", "-o", "jsonpath=<{..containerStatuses[0].ready}>")
	p.expect("version "+when, p.inside("app", "echo $VERSION"), want)
}

// evictAppTo replaces the pod of the service app with one on a node of the cluster m1, m2.
func (p *project) evictAppTo(node string) {
	p.Troupe("cordon", "m1", "m2")
	p.Troupe("uncordon", node)
	p.Troupe("delete", "pods", "-l", "app.kubernetes.io/name=app")
}

// startWithRegistry starts a server and a worker node with separate images, and returns a tenant's versionedProject.
func startWithRegistry(t *testing.T) (*project, *suite.Registry) {
	certs := t.TempDir()
	c := e2e.NewCluster(t, "--certs-dir", certs)
	c.Settings = lab.SlowFailureDetection
	c.Containerd = nil
	c.Start(1, 1)
	server := c.Hosts[0]
	server.Namespace = "team"
	server.Troupe("create", "namespace", server.Namespace)
	p := newProject(t, server, versionedProject)
	p.useEditRole()
	return p, server.ShareRegistry(certs, "far.test")
}

func TestOnlyUpAppliesAPulledImage(t *testing.T) {
	t.Parallel()
	p, registry := startWithRegistry(t)
	publishVersion(t, registry, "1")
	p.Troupe("image", "pull", "far.test/app:1") // this tag on m1 becomes stale
	p.Troupe("cordon", "m1")
	p.compose("up")
	p.mentions(p.compose("ps"), " far.test/app:1 ")
	publishVersion(t, registry, "2")
	p.expect("replaced without a pull", p.replacedBy("up"), "")

	t.Log("a pull needs no quota, and the old image stays on the node")
	p.Troupe("create", "quota", "full", "--hard", "pods=1")
	p.expect("replaced by pull", p.replacedBy("pull"), "")
	p.Troupe("delete", "quota", "full")
	requests := registry.Asked("HEAD", "/manifests/")
	p.evictAppTo("m2")
	p.expectVersion("after a pull and an eviction", "1")
	if registry.Asked("HEAD", "/manifests/") != requests {
		t.Error("the new pod needed the registry")
	}
	p.mentions(p.compose("run", "--rm", "-T", "app", "env"), "VERSION=2")
	p.expect("replaced after the pull", p.replacedBy("up"), "app migrate")
	p.expectVersion("after up", "2")

	t.Log("a stale tag affects neither a move nor up")
	p.evictAppTo("m1")
	p.expectVersion("after a move", "2")
	p.Troupe("image", "rm", "--node", "m2", "far.test/app:1")
	p.Troupe("delete", "job", "migrate")
	p.expect("replaced with only a stale tag", p.replacedBy("up"), "")
	imageOf := func(workload string) string {
		return p.Troupe("get", workload, "-o", "jsonpath={..containers[0].image}")
	}
	p.expect("image of the repeated Job", imageOf("job/migrate"), imageOf("deployment/app"))
	p.expect("replaced by a pull without news", p.replacedBy("up", "--pull", "always"), "")
	publishVersion(t, registry, "3")
	p.write("compose.override.yaml", `services: {app: {pull_policy: always}}`)
	p.expect("replaced by one service's pull_policy", p.replacedBy("up"), "app migrate")
	p.expectVersion("with pull_policy", "3")

	t.Log("a mistyped tag stops nothing")
	before := p.names("pods")
	p.write("compose.override.yaml", `services: {app: {image: "far.test/app:l"}, migrate: {environment: [A=1]}}`)
	p.mentions(p.fails("up"), "far.test/app:l", "no service was changed")
	p.expect("pods", p.names("pods"), before)
}

func TestOnlyUpAppliesAPushedImage(t *testing.T) {
	t.Parallel()
	p, registry := startWithRegistry(t)
	publishVersion(t, registry, "public")
	p.Troupe("image", "load", p.versionArchive("1"))
	p.Troupe("cordon", "m2")
	p.compose("up")
	p.Troupe("image", "push", p.versionArchive("1"))
	p.mentions(p.compose("pull"), "app: skipped")
	p.expect("replaced after a push of the same image, and a pull", p.replacedBy("up", "--pull", "always"), "")
	p.Troupe("image", "push", p.versionArchive("2"))
	p.evictAppTo("m2")
	p.expectVersion("after a push and a move", "1")

	t.Log("with a node of another architecture, the digest is in an annotation")
	p.TroupeIn(`{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "other", "labels": {"kubernetes.io/arch": "s390x"}}}`, "create", "-f", "-")
	p.expect("replaced after the push", p.replacedBy("up"), "app migrate")
	p.expect("image", p.Troupe("get", "deployment", "app", "-o", "jsonpath={..containers[0].image}"), "far.test/app:1")
	p.expect("replaced by another up", p.replacedBy("up"), "")
	p.Troupe("image", "load", p.versionArchive("3"))
	p.evictAppTo("m1")
	p.expectVersion("after a load and a move", "2")
}

func TestAnUnavailableImageBlocksOnlyItsOwnServices(t *testing.T) {
	t.Parallel()
	p, registry := startWithRegistry(t)
	publishVersion(t, registry, "1")
	p.Troupe("cordon", "m2")
	p.compose("up")
	p.Troupe("image", "rm", "far.test/app:1")
	registry.Require("app", container.Auth{Username: "nobody", Password: "unknown"})
	before := p.names("pods")
	p.expect("replaced by an unchanged up", p.replacedBy("up"), "")
	p.mentions(p.fails("up", "--force-recreate", "app"), "troupe compose pull", "no service was changed")
	p.mentions(p.fails("up", "--pull", "always"), "no service was changed")
	p.mentions(p.fails("run", "--rm", "-T", "app", "true"), "troupe compose pull")
	p.expect("pods", p.names("pods"), before)

	must.Succeed(t, registry.Push("other:1", must.Get(suite.BusyboxImage(versionConfig("other")))(t)))
	p.write("compose.override.yaml", `services: {other: {image: "far.test/other:1", restart: always}}`)
	p.expect("replaced for another service", p.replacedBy("up"), "")
	p.expect("the other service's version", p.inside("other", "echo $VERSION"), "other")
}

func TestAPullHasThePermissionsOfAPod(t *testing.T) {
	t.Parallel()
	p, registry := startWithRegistry(t)
	publishVersion(t, registry, "private")
	registry.Require("app", container.Auth{Username: "bob", Password: "right"})
	failures := func() string { return p.fails("pull", "app") + p.fails("up", "--pull", "never") }
	beforeBob := failures()
	p.mentions(beforeBob, "--with-registry-auth")

	t.Log("another team's pull, with the Secret of its ServiceAccount, makes no difference")
	p.Troupe("-n", "default", "create", "secret", "docker-registry", "bob", "--docker-server=far.test", "--docker-username=bob", "--docker-password=right")
	p.Troupe("-n", "default", "patch", "serviceaccount", "default", "-p", `{"imagePullSecrets": [{"name": "bob"}]}`)
	p.Troupe("compose", "-n", "default", "-f", filepath.Join(p.dir, "compose.yaml"), "pull")
	withoutProgress := strings.NewReplacer("app: waiting for the image far.test/app:1", "", "migrate: waiting for the image far.test/app:1", "")
	p.expect("failures", withoutProgress.Replace(failures()), withoutProgress.Replace(beforeBob))
	p.mentions(p.fails("up"), "--with-registry-auth", "no service was changed")

	t.Log("admission and roles apply")
	p.Troupe("label", "namespace", p.Namespace, "pod-security.kubernetes.io/enforce=restricted", "--overwrite")
	p.mentions(p.fails("pull"), "PodSecurity")
	p.Troupe("create", "role", "reader", "--verb", "get,list", "--resource", "*.*")
	p.Troupe("create", "rolebinding", "reader", "--role", "reader", "--user", "ann")
	p.Troupe("delete", "rolebinding", "edit")
	p.mentions(p.fails("pull"), `cannot create resource "pods"`)
}

func TestUpNeedsNoRegistryAfterASecretIsRenewed(t *testing.T) {
	t.Parallel()
	p, registry := startWithRegistry(t)
	publishVersion(t, registry, "private")
	registry.Require("app", container.Auth{Username: "bob", Password: "first"})
	setPassword := func(password string) {
		secret := p.Troupe("create", "secret", "docker-registry", "bob", "--dry-run=client", "-o", "yaml",
			"--docker-server=far.test", "--docker-username=bob", "--docker-password="+password)
		p.TroupeIn(secret, "apply", "-f", "-")
	}
	setPassword("first")
	p.Troupe("cordon", "m2")
	p.Troupe("patch", "serviceaccount", "default", "-p", `{"imagePullSecrets": [{"name": "bob"}]}`)
	p.compose("up")

	setPassword("second") // the registry refuses it, so only the node's copy can work
	p.compose("up", "--force-recreate", "app")
	p.expectVersion("with the renewed Secret", "private")
}

func TestPullSkipsAnUnpublishedImageThatCanBeBuilt(t *testing.T) {
	t.Parallel()
	p, registry := startWithRegistry(t)
	publishVersion(t, registry, "1")
	p.write("compose.override.yaml", `services: {own: {image: "far.test/own:1", build: .}, worker: {image: "far.test/own:1"}}`)
	p.mentions(p.compose("pull"), "own: skipped", "worker: skipped", "app: pulled")
}
