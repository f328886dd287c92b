//go:build integration && long

package observability_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The pods run on a worker node, so that logs and traces cross nodes. The diagnostic command "troupe why" must quote
// the log line that explains a failure. Those lines are in German, so that no English keyword can select them.
// brokenWorkload builds a manifest from a kind, a name, container fields and pod fields. viewer.sees runs a command
// with the role view until it prints the texts in order (mistakes_test.go).
func TestWhyShowsTheLogAndTheChangeBehindAFailure(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 1, 1) // one server and one worker
	server, worker := c.Hosts[0], c.Hosts[1]
	worker.LoadImages("busybox")
	server.Troupe("create", "namespace", "team")
	server.Namespace = "team"
	viewer := newTeamUser(t, server, "viewer", "--clusterrole=view")
	onWorker := "nodeName: " + worker.Name + ","

	// Only the good revision's log shows that the last line is harmless.
	const script = `[ $MODE = new ] && echo Tabelle fehlt; echo ERROR cache $RANDOM failed; [ $MODE = new ] && exit 1; sleep 2; httpd -f -p 8080`
	app := shell(script) + ", env: [{name: MODE, value: old}], envFrom: [{secretRef: {name: login}}], readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}"
	for _, kind := range []string{"Deployment", "StatefulSet", "DaemonSet"} { // only a Deployment keeps its old pod
		t.Run(kind, func(t *testing.T) {
			h, name := server.For(t), strings.ToLower(kind)
			w := brokenWorkload(kind, name, strings.Replace(app, "login", name, 1), onWorker)
			h.Troupe("create", "secret", "generic", name, "--from-literal=user=ann")
			h.TroupeIn(w.manifest, "apply", "-f", "-")
			h.Troupe("rollout", "status", w.object)
			h.Troupe("patch", "secret", name, "-p", `{"stringData":{"user":"hunter2"}}`)
			h.Troupe("set", "env", w.object, "MODE=new")
			if out := viewer.sees(t, "why "+w.object, "logged: Tabelle fehlt", `env[MODE].value: "old" → "new"`); strings.Contains(out, "data.user") {
				t.Errorf("a user who cannot read Secrets sees the change of one: %s", out)
			}
			e2e.WaitOutput(t, h, "ago: data.user\"", "why", w.object, "-o=json")
		})
	}
	t.Run("CronJob", func(t *testing.T) {
		h := server.For(t)
		h.TroupeIn(fmt.Sprintf(`{apiVersion: batch/v1, kind: CronJob, metadata: {name: report}, spec: {schedule: "@every 10s", jobTemplate: {spec: {backoffLimit: 0, template: {spec: %s}}}}}`,
			podSpec(shell("exit $CODE"), onWorker+"restartPolicy: Never,")), "apply", "-f", "-")
		e2e.WaitOutput(t, h, "lastSuccessfulTime", "get", "cronjob/report", "-o=yaml")
		h.Troupe("set", "env", "cronjob/report", "CODE=3")
		e2e.WaitOutput(t, h, "containers[c].env: added", "why", "cronjob/report", "-o=json")
		h.Troupe("delete", "cronjob/report")
	})
	t.Run("a failed request in a sidecar's long log", func(t *testing.T) {
		h := server.For(t)
		front := shell(`mkdir -p /w/cgi-bin; printf '#!/bin/sh\necho >/s/calls; echo Status: 500 Error; echo' >/w/cgi-bin/a; chmod +x /w/cgi-bin/a; httpd -f -p 8080 -h /w`)
		sidecar := shell(`mkfifo /s/p; mv /s/p /s/calls; while :; do cat /s/calls >/dev/null; echo Platte voll; yes GET /healthz 200 | head -1000; done`)
		const mounted = ", volumeMounts: [{name: v, mountPath: /s}]"
		h.TroupeIn(documents(podYAML("site", front+mounted+"}, {name: backend, "+sidecar+mounted, onWorker+"volumes: [{name: v, emptyDir: {}}],"), serviceYAML("site", "site", "targetPort: 8080")), "apply", "-f", "-")
		h.Troupe("create", "ingress", "site", "--rule=/*=site:80")
		lab.Eventually(t, e2e.Timeout, "why quotes the sidecar", func() error {
			response, err := h.HTTP().Get("http://" + h.Addr.String() + "/cgi-bin/a")
			if err != nil {
				return err
			}
			response.Body.Close()
			if out, _ := viewer.run(t, "why ingress/site"); !strings.Contains(out, "logged: [backend] Platte voll") {
				return fmt.Errorf("got %s", out)
			}
			return nil
		})
	})
	// "troupe trace" shows what a request has caused, here from the PATCH to the removal of the old pod.
	t.Run("a trace covers the whole rollout", func(t *testing.T) {
		h := server.For(t)
		w := brokenWorkload("Deployment", "traced", httpd+", readinessProbe: {tcpSocket: {port: 8080}, initialDelaySeconds: 1, periodSeconds: 1}", onWorker)
		h.TroupeIn(w.manifest, "apply", "-f", "-")
		h.Troupe("rollout", "status", w.object)
		old := h.Troupe("get", "pods", "-l=app=traced", "-o=jsonpath={.items[0].metadata.name}")
		h.Troupe("set", "env", w.object, "A=1")
		h.Troupe("rollout", "status", w.object)
		viewer.sees(t, "trace "+w.object, "PATCH deployments.apps/team/traced", "writes pods/team/"+strings.TrimSpace(old))
	})
}
