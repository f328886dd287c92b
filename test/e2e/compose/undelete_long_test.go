//go:build integration && long

package compose

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

// asUser runs a command with the credentials of the project's own commands, and returns both of its outputs.
func (p *project) asUser(wantCode int, args ...string) string {
	p.t.Helper()
	out, stderr, code := p.TryTroupe("", slices.Concat(p.flags, args)...)
	if code != wantCode {
		p.t.Errorf("troupe %s: exit code %d, want %d: %s%s", strings.Join(args, " "), code, wantCode, out, stderr)
	}
	return out + stderr
}

func TestATenantUndoesItsDeletions(t *testing.T) {
	t.Parallel()
	p := newTenantProject(t, twoVolumes)
	p.compose("up")
	p.inside("app", "echo rows >/db/file; echo photo >/uploads/file")
	expectData := func() {
		t.Helper()
		p.compose("up", "--wait")
		p.expect("files", p.inside("app", "cat /db/file /uploads/file"), "rows photo")
	}

	t.Log("a deletion that waits for the pod")
	pod := p.podOf("app")
	undelete := p.lastUndeleteIn(p.asUser(0, "delete", "pvc", "db", "--wait=false"))
	p.mentions(p.asUser(0, "volume", "ls"), "db Terminating", "volume undelete")
	p.mentions(p.fails("up"), "volume undelete")
	p.mentions(p.Troupe("why", "deployment", "app"), "volume undelete")
	p.asUser(0, undelete...)
	p.expect("pod", p.podOf("app"), pod)
	p.expect("deletion", p.Troupe("get", "pvc", "db", "-o", "jsonpath={.metadata.deletionTimestamp}"), "")

	t.Log("a deletion that has left the pod pending")
	p.asUser(0, "delete", "pvc", "db", "--wait=false")
	p.Troupe("delete", "pods", "--all")
	p.Troupe("wait", "--for=delete", "pvc/db")
	p.mentions(p.asUser(1, "why", "pvc", "db"), "volume undelete")
	p.mentions(p.asUser(0, "why", "deployment", "app"), "Recover the PVC with")
	p.asUser(0, undelete...)
	expectData()

	t.Log("an app that has started on empty volumes, and is stopped")
	p.compose("down", "--volumes")
	p.compose("up")
	p.compose("stop")
	p.asUser(0, "volume", "undelete", "--project", p.Namespace)
	p.asUser(1, "volume", "undelete", "--project", p.Namespace)
	expectData()

	t.Log("a smaller PVC that names the volume would evade a quota")
	volume := p.Troupe("get", "pvc", "db", "-o", "jsonpath={.spec.volumeName}")
	p.compose("down", "--volumes")
	p.TroupeIn(fmt.Sprintf(`{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "db"},
		"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}, "volumeName": %q}}`, volume),
		slices.Concat(p.flags, []string{"create", "-f", "-"})...)
	p.mentions(p.asUser(1, "volume", "undelete", "db"), "which the present PVC does not request")
}

func TestOnlyAnAdministratorRecoversAnEarlierNamespace(t *testing.T) {
	t.Parallel()
	admin := newProject(t, startConnected(t, "busybox"), twoVolumes)
	admin.compose("up")
	admin.inside("app", "echo secret >/db/file")
	volume := admin.Troupe("get", "pvc", "db", "-o", "jsonpath={.spec.volumeName}")

	t.Log("the command waits for the namespace's deletion, and creates it again")
	undelete := admin.lastUndeleteIn(admin.asUser(0, "delete", "namespace", admin.Namespace, "--wait=false"))
	admin.Troupe(undelete...)
	admin.compose("up")
	admin.expect("file", admin.inside("app", "cat /db/file"), "secret")

	t.Log("another team gets the name")
	admin.Troupe("delete", "namespace", admin.Namespace)
	admin.Troupe("create", "namespace", admin.Namespace)
	tenant := newProject(t, admin.Host, twoVolumes)
	tenant.useEditRole()
	admin.TroupeIn(fmt.Sprintf(`{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "db"},
		"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, "volumeName": %q}}`, volume),
		slices.Concat(tenant.flags, []string{"create", "-f", "-"})...)
	e2e.WaitOutput(t, admin.Host, "FailedBinding", "get", "events")
	tenant.mentions(tenant.asUser(1, "volume", "export", "db", "-"), "not bound")
	tenant.mentions(tenant.asUser(1, "volume", "undelete", "db", "--volume", volume), "no matching data")
	tenant.asUser(0, "delete", "pvc", "db")
	tenant.asUser(1, "volume", "undelete", "uploads")
	tenant.asUser(1, undelete...)
	seen := tenant.asUser(1, "why", "pvc", "db") + tenant.compose("up") + tenant.asUser(0, "volume", "ls", "-o", "wide", "--all") + tenant.asUser(0, "why", "deployment", "app")
	for _, hidden := range []string{"undelete", "Deleted", volume} {
		if strings.Contains(seen, hidden) {
			t.Errorf("the tenant sees %q:\n%s", hidden, seen)
		}
	}

	t.Log("an administrator must ask for that data")
	admin.mentions(admin.Troupe("volume", "ls"), "PVCDeleted (earlier namespace)")
	admin.mentions(admin.Troupe("why", "deployment", "app"), "from an earlier namespace")
	admin.mentions(admin.refuses("volume", "undelete", "--all"), "--earlier-namespace")
	admin.mentions(admin.refuses("volume", "undelete", "db"), "--earlier-namespace")
	admin.Troupe(undelete...)
	admin.Troupe("rollout", "status", "deployment/app")
	tenant.compose("down")
	admin.mentions(admin.Troupe("volume", "export", "db", "-"), "secret")
}

func TestAnUndeleteServesPodsAndPVCsFromManifests(t *testing.T) {
	t.Parallel()
	const claim = `{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
		"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "32Mi"}}}}`
	const pod = `{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "app"}, "spec": {"terminationGracePeriodSeconds": 1,
		"containers": [{"name": "c", "image": "busybox", "imagePullPolicy": "Never", "command": ["sleep", "3600"], "volumeMounts": [{"name": "v", "mountPath": "/data"}]}],
		"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]}}`
	p := newProject(t, e2e.Shared(t), "")
	inPod := func(script string) string {
		p.Troupe("wait", "--for=condition=Ready", "pod/app", "--timeout=2m")
		return p.Troupe("exec", "app", "--", "sh", "-ec", script)
	}
	p.TroupeIn(claim+pod, "apply", "-f", "-")
	inPod("echo rows >/data/file")

	t.Log("a pod without a controller runs on the empty volume")
	p.Troupe("delete", "pod/app", "pvc/data")
	p.TroupeIn(claim+pod, "apply", "-f", "-")
	p.expect("files", inPod("ls /data"), "")
	p.mentions(p.Troupe("volume", "undelete", "data"), "pod/app re-created")
	p.expect("file", inPod("cat /data/file"), "rows")

	t.Log("the new PVC has no volume yet")
	p.Troupe("delete", "pod/app", "pvc/data")
	p.TroupeIn(claim, "apply", "-f", "-")
	p.Troupe("volume", "undelete", "data")
	p.TroupeIn(pod, "apply", "-f", "-")
	p.expect("file", inPod("cat /data/file"), "rows")
}

func TestCopiesOfDirectoriesAndTheirKeptData(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `services: {app: {<<: *idle, volumes: ["./conf:/conf:ro", "./data:/data"], x-troupe: {copy_binds: [/conf, /data]}}}`)
	p.write("conf/file", "first")
	p.write("data/file", "original")
	p.compose("up")
	p.inside("app", "echo newer >/data/file")
	p.write("conf/file", "second")
	p.compose("up")

	t.Log("the old configuration is listed only on request")
	e2e.WaitOutput(t, p.Host, "OldConfiguration", "volume", "ls", "--all")
	if out := p.Troupe("volume", "ls"); strings.Contains(out, "Deleted") {
		t.Errorf("the list has the old configuration:\n%s", out)
	}

	t.Log("recovered copies keep their place in the project")
	p.compose("down")
	p.Troupe("delete", "pvc", "--all")
	p.Troupe("volume", "undelete", "--all")
	p.write("conf/file", "third")
	p.compose("up")
	p.expect("files", p.inside("app", "cat /data/file /conf/file"), "newer third")
	p.define(`services: {app: {<<: *idle, volumes: ["./data:/data"]}}`)
	p.mentions(p.fails("up"), "would return to the older files")
}
