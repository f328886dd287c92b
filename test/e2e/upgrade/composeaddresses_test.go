//go:build integration && long

package upgrade_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const projectWithProxy = `services:
  app: {image: "busybox:1.28", restart: always, init: true, expose: [80], command: "sh -c 'httpd -p 81 -h /etc; exec httpd -f -h /etc'"}
  nginx: {image: "busybox:1.28", restart: always, init: true, command: [sleep, "3600"], depends_on: [app]}
`

func TestComposeAddressesSurviveAnUpgradeAndADowngrade(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{Programs: previous(t)}, "busybox")
	h.Namespace = "proxied"
	file := filepath.Join(t.TempDir(), "compose.yaml")
	must.Succeed(t, os.WriteFile(file, []byte(projectWithProxy), 0o600))
	up := func() (containers string) {
		h.Troupe("compose", "-f", file, "-p", h.Namespace, "up", "--wait")
		return h.Troupe("get", "pods", "-o", "jsonpath={..containerID}")
	}
	expectAddress := func(host, address string) {
		t.Helper()
		e2e.WaitOutput(t, h, "("+address+":", "exec", "deployment/nginx", "--", "sh", "-c", "log=$(wget -O/dev/null http://"+host+"/hosts 2>&1) && echo $log")
	}
	before := up()
	pod := h.Troupe("get", "pods", "-l", "app.kubernetes.io/name=app", "-o", "jsonpath={..podIP}")

	install(h, current)
	if after := up(); after != before {
		t.Errorf("the upgrade and an unchanged up replaced the containers %s with %s", before, after)
	}
	stable := h.Troupe("get", "service", "app-stable-ip", "-o", "jsonpath={.spec.clusterIP}")
	expectAddress("app:81", stable)

	install(h, previous(t))
	expectAddress("app:81", pod)
	e2e.WaitOutput(t, h, "refused", "exec", "deployment/nginx", "--", "sh", "-c", "wget -O/dev/null http://"+stable+":81/hosts 2>&1 || true")
	expectAddress(stable+":80", stable)
}
