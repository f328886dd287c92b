//go:build integration && long

package workloads_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// slowStopper is a Deployment with a volume at /data. A terminating pod keeps working until /tmp/finish exists.
type slowStopper struct {
	name     string
	replicas int
	volume   string // its source
	readOnly bool
	program  program
}

type program struct {
	archive   string   // of its image
	container string   // fields in YAML
	mounts    string   // besides /data
	client    []string // runs the SQL statement that is appended
}

var (
	postgres = program{
		archive:   "postgres",
		container: `image: "postgres:15", env: [{name: PGDATA, value: /data/pg}, {name: POSTGRES_PASSWORD, value: example}]`,
		client:    []string{"psql", "-U", "postgres", "-Atc"},
	}
	// No test image has SQLite, so the pod runs the host's.
	sqlite = program{
		archive:   "debian",
		container: `image: debian, command: [sh, -c, 'trap exit TERM; while sqlite3 -cmd ".timeout 60000" /data "pragma user_version = 1"; do sleep 1; done']`,
		mounts:    `{name: usr, mountPath: /usr, readOnly: true}`,
		client:    []string{"sqlite3", "-cmd", ".timeout 60000", "/data"},
	}
	fileServer = program{container: `image: busybox, command: [sh, -c, 'trap exit TERM; httpd -f -h /data & wait']`}
)

// deploy returns one of the ready pods. It also creates a PVC with the app's name.
func (s slowStopper) deploy(t *testing.T, h *lab.Host) string {
	t.Helper()
	h.TroupeIn(fmt.Sprintf(`apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %[1]s}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 128Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  replicas: %[2]d
  strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      terminationGracePeriodSeconds: 600
      volumes: [{name: data, %[3]s}, {name: usr, hostPath: {path: /usr}}]
      containers:
      - {name: app, imagePullPolicy: Never, %[4]s,
         volumeMounts: [{name: data, mountPath: /data, readOnly: %[5]t}, %[6]s],
         lifecycle: {preStop: {exec: {command: [sh, -c, 'until [ -e /tmp/finish ]; do sleep 1; done']}}}}
`, s.name, s.replicas, s.volume, s.program.container, s.readOnly, s.program.mounts), "apply", "-f", "-")
	t.Cleanup(func() { h.TryTroupe("", "delete", "deployment,pod", "--all", "--grace-period=1") })
	return e2e.WaitReady(t, h, s.name, s.replicas)[0].Name
}

func hostDirectory(t *testing.T) string { return "hostPath: {path: " + t.TempDir() + "}" }

func claim(name string) string { return "persistentVolumeClaim: {claimName: " + name + "}" }

// The old pod writes for longer than the rollout's progress deadline, and the new one must find its last write.
func TestDatabasesNeverOverlapInARollout(t *testing.T) {
	t.Parallel()
	for _, app := range []slowStopper{
		{name: "postgres-host", replicas: 1, program: postgres, volume: hostDirectory(t)},
		{name: "postgres-pvc", replicas: 1, program: postgres, volume: claim("postgres-pvc")},
		{name: "sqlite-file", replicas: 1, program: sqlite, volume: "hostPath: {type: FileOrCreate, path: " + t.TempDir() + "/app.db}"},
	} {
		t.Run(app.name, func(t *testing.T) {
			t.Parallel()
			h := e2e.Shared(t)
			h.LoadImages(app.program.archive)
			sql := func(pod, statement string) []string {
				return slices.Concat([]string{"exec", pod, "--"}, app.program.client, []string{statement})
			}
			old := app.deploy(t, h)
			e2e.WaitOutput(t, h, "42", sql(old, "select 6 * 7")...)
			h.Troupe("patch", "deployment", app.name, "-p", `{"spec": {"progressDeadlineSeconds": 30}}`)
			h.Troupe("rollout", "restart", "deployment/"+app.name)
			e2e.WaitOutput(t, h, "pod "+old, "get", "events", "--field-selector", "reason=PreviousPodStopping")
			if _, stderr, _ := h.TryTroupe("", "wait", "deployment/"+app.name, "--for=condition=Progressing=false", "--timeout=40s"); !strings.Contains(stderr, "timed out") {
				t.Errorf("want the rollout to outlast its deadline, got %q and:\n%s", stderr, h.Troupe("describe", "deployment", app.name))
			}
			for _, p := range e2e.Pods(t, h, app.name) {
				if p.Name != old && p.Status.Phase != corev1.PodPending {
					t.Errorf("pod %s is %s while %s runs, want Pending", p.Name, p.Status.Phase, old)
				}
			}
			h.Troupe(sql(old, "create table notes as select 'last write' as note")...)
			h.TryTroupe("", "exec", old, "--", "touch", "/tmp/finish") // the container can exit first
			e2e.WaitOutput(t, h, "last write", sql(e2e.WaitReady(t, h, app.name, 1)[0].Name, "select note from notes")...)
		})
	}
}

func TestReplicasThatShareAVolumeDoNotWait(t *testing.T) {
	t.Parallel()
	for _, app := range []slowStopper{
		{name: "writers-host", replicas: 2, program: fileServer, volume: hostDirectory(t)},
		{name: "writers-pvc", replicas: 2, program: fileServer, volume: claim("writers-pvc")},
		{name: "reader-pvc", replicas: 1, program: fileServer, volume: claim("reader-pvc"), readOnly: true},
	} {
		t.Run(app.name, func(t *testing.T) {
			t.Parallel()
			h := e2e.Shared(t)
			h.Troupe("delete", "pod", app.deploy(t, h), "--wait=false")
			lab.Eventually(t, e2e.Timeout, "the replacement runs beside the terminating pod", func() error {
				running := slices.DeleteFunc(e2e.Pods(t, h, app.name), func(p corev1.Pod) bool { return p.Status.Phase != corev1.PodRunning })
				if len(running) != app.replicas+1 {
					return fmt.Errorf("%d pods are running", len(running))
				}
				return nil
			})
		})
	}
}
