//go:build integration && long

package upgrade_test

import (
	"os"
	"path/filepath"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container/suite"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The image has the VOLUME /state.
const projectWithMounts = `name: shop
x-app: &app {image: "far.test/app:1", command: busybox sleep 3600, restart: always}
services:
  migrate: {image: "far.test/app:1", command: "true", secrets: [{source: key, uid: "999"}]}
  db:
    <<: *app
    container_name: shop-db
    volumes: ["./data:/data", "./key:/etc/key:ro"]
    secrets: [{source: key, uid: "999", mode: 0600}]
    depends_on: {migrate: {condition: service_completed_successfully}}
  web: {<<: *app, ports: ["8080:80", "8081:80"], depends_on: {db: {condition: service_started, restart: true}}}
  worker: {<<: *app, deploy: {update_config: {order: stop-first}}}
secrets: {key: {file: key}}
`

func TestAnUnchangedUpKeepsThePreviousReleasesMounts(t *testing.T) {
	t.Parallel()
	certs, dir := t.TempDir(), t.TempDir()
	h := e2e.StartWith(t, lab.Options{Programs: previous(t), Switch: lab.NewSwitch(t), Containerd: lab.StartContainerd(t), Flags: []string{"--certs-dir", certs}})
	h.Namespace = "shop"
	config := v1.Config{StopSignal: "SIGKILL", Env: []string{"PATH=/bin"}, Volumes: map[string]struct{}{"/state": {}}}
	must.Succeed(t, h.StartRegistry(certs, "far.test", "http").Push("app:1", must.Get(suite.BusyboxImage(config))(t)))
	file := filepath.Join(dir, "compose.yaml")
	must.Succeed(t, os.WriteFile(file, []byte(projectWithMounts), 0o600), os.WriteFile(filepath.Join(dir, "key"), []byte("private"), 0o600))
	compose := func(args ...string) { t.Log(h.Troupe(append([]string{"compose", "-f", file}, args...)...)) }
	pods := func() string { return h.Troupe("get", "pods", "-o", "name") }
	expectKey := func(want string) {
		t.Helper()
		e2e.WaitOutput(t, h, want, "exec", "deployment/db", "--", "busybox", "stat", "-Lc", "%u %a", "/run/secrets/key")
	}
	expectUnchanged := func(what string) {
		t.Helper()
		before := pods()
		compose("up")
		if after := pods(); after != before {
			t.Fatalf("an unchanged up %s replaced pods:\n%s\nbecame\n%s", what, before, after)
		}
	}
	compose("up")
	h.Options.Programs = current // only for the client
	expectUnchanged("with a new client")
	install(h, current)
	expectUnchanged("after the upgrade")

	compose("up", "--force-recreate")
	expectKey("999 600")
	e2e.WaitOutput(t, h, "Directory File", "get", "deployment", "db", "-o", "jsonpath={..hostPath.type}")
	expectUnchanged("after a replacement")

	t.Log("after a downgrade, the key stays readable")
	install(h, previous(t))
	h.Troupe("delete", "pods", "-l", "app.kubernetes.io/name=db")
	expectKey("999 600")
}
