//go:build integration && long

package compose

import (
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

func TestAnAppsOwnFilesAreNoProofOfACopy(t *testing.T) {
	t.Parallel()
	p := newTenantProject(t, `
services:
  app: {image: busybox, init: true, restart: always, command: "sh -c 'touch /data/started; exec sleep 3600'", volumes: ["./data:/data"]}
  other: {<<: *idle, volumes: ["./data:/data"]}`)
	p.write("data/photo", "original")
	p.compose("up")
	deletePVC := func() {
		p.Troupe("delete", "pvc", "bind-data", "--wait=false")
		p.Troupe("delete", "pods", "--all")
		p.Troupe("wait", "--for=delete", "pvc/bind-data")
	}

	t.Log("the pods that wait for a deleted PVC do not take its empty successor")
	deletePVC()
	p.mentions(p.fails("up", "app"), "deployment/other must stop", "nothing was changed")
	p.compose("up")
	p.expect("file", p.inside("app", "cat /data/photo"), "original")

	t.Log("a PVC that they have taken gets its copy only on request, and its files are kept")
	deletePVC()
	p.TroupeIn(`{apiVersion: v1, kind: PersistentVolumeClaim, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}},
  metadata: {name: bind-data, annotations: {compose.troupe.sh/import: pending},
    labels: {app.kubernetes.io/managed-by: troupe-compose, app.kubernetes.io/instance: `+p.Namespace+`}}}`, "create", "-f", "-")
	e2e.WaitOutput(t, p.Host, "started", "exec", "deployment/app", "--", "ls", "/data")
	p.mentions(p.fails("up"), "nothing was changed", "--import", "compose.troupe.sh/import=done")
	p.expect("files after the refusal", p.inside("app", "ls /data"), "started")
	p.mentions(p.compose("up", "--import", "bind-data=data"), "previous data is kept")
	p.expect("file", p.inside("app", "cat /data/photo"), "original")
}

func TestARestoredCopyOfConfigurationIsUpdated(t *testing.T) {
	t.Parallel()
	p := newTenantProject(t, `services: {proxy: {<<: *idle, restart: always, volumes: ["./conf:/conf:ro", "./data:/data"]}}`)
	p.Troupe("volume", "repository", "default", filepath.Join(t.TempDir(), "backups"))
	p.write("conf/rule", "allow")
	p.write("data/file", "original")
	p.compose("up")
	p.inside("proxy", "echo saved >/data/file")
	restore := func(claim string) {
		p.Troupe("volume", "restore", claim)
		p.Troupe("rollout", "status", "deployment/proxy")
	}
	for _, claim := range []string{"bind-conf", "bind-data"} {
		p.Troupe("volume", "backup", claim)
		restore(claim)
	}
	p.expect("replaced after a restore of the current files", p.replacedBy("up"), "")

	p.write("conf/rule", "deny")
	p.compose("up")
	restore("bind-conf")
	p.expect("replaced after a restore of older files", p.replacedBy("up"), "proxy")
	p.expect("files", p.inside("proxy", "cat /conf/rule; echo; cat /data/file"), "deny saved")
	p.expect("replaced by the next run", p.replacedBy("up"), "")
}
