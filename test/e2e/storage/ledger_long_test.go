//go:build integration && long

package storage_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/ledger"
)

// ledgerDeployment takes a name and a volume source. Its ReplicaSet replaces a pod as soon as the deletion begins,
// while the old server keeps committing. The delay is not a preStop hook, because an orphan runs none. PostgreSQL's
// lock file does not detect a server in another pod.
const ledgerDeployment = `---
apiVersion: v1
kind: Service
metadata: {name: %[1]s}
spec: {selector: {app: %[1]s}, ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s, role: ledger}}
    spec:
      terminationGracePeriodSeconds: 90
      containers:
      - name: postgres
        image: troupe.example/postgres:15
        command:
        - bash
        - -c
        - |
          /entrypoint postgres &
          trap 'sleep 15; kill -INT $!; wait' INT TERM
          wait $!
        env: [{name: POSTGRES_PASSWORD, value: example}, {name: PGDATA, value: /data/postgres}]
        volumeMounts: [{name: data, mountPath: /data}, {name: scratch, mountPath: /scratch}]
        readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 2}
      volumes: [{name: data, %[2]s}, {name: scratch, emptyDir: {sizeLimit: 1Mi}}]
`

// ledgerLocalVolume takes a directory.
const ledgerLocalVolume = `---
apiVersion: v1
kind: PersistentVolume
metadata: {name: static}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}
  local: {path: %q}
`

// ledgers is a node with one PostgreSQL server for each kind of volume, and a client that keeps committing to each.
type ledgers struct {
	volumeHost
	disk    *lab.Disk
	writers []*dbWriter
}

func TestPostgreSQLLosesNoAcknowledgedCommit(t *testing.T) {
	t.Parallel()
	l := startLedgers(t)
	for _, event := range []struct {
		name string
		run  func(ledgers)
	}{
		{"deletion", ledgers.deletePods},
		{"eviction through the API", ledgers.evictPods},
		{"eviction by the node", ledgers.exceedStorageLimits},
		{"drain", ledgers.drain},
		{"forced deletion and an agent restart", ledgers.forceDeleteAndRestart},
		{"full disk", ledgers.fillDisk},
	} {
		l.subtest(event.name, func(s volumeHost) {
			l := ledgers{s, l.disk, l.writers}
			before := l.servers()
			event.run(l)
			l.awaitStopped(before)
			l.assertIntact()
		})
		if t.Failed() {
			return
		}
	}
}

func startLedgers(t *testing.T) ledgers {
	disk := lab.NewDisk(t)
	h := e2e.StartWith(t, lab.Options{DataDir: filepath.Join(disk.Dir, "data")}, "example-postgres")
	l := ledgers{volumeHost: volumeHost{h, t}, disk: disk}
	localDir := filepath.Join(disk.Dir, "static")
	must.Succeed(t, os.Mkdir(localDir, 0o755))
	l.apply(
		fmt.Sprintf(ledgerLocalVolume, localDir),
		claim("static", "1Gi", `storageClassName: ""`, "volumeName: static"),
		claim("reserved", "1Gi"),
		thinClaim("thin", "1Gi"),
		unsizedClaim("compose", "100Gi"),
	)
	for _, volume := range []struct{ name, source string }{
		{"reserved", pvcSource("reserved")},
		{"thin", pvcSource("thin")},
		{"compose", pvcSource("compose")},
		{"static", pvcSource("static")},
		{"host-path", fmt.Sprintf("hostPath: {path: %q}", filepath.Join(disk.Dir, "database"))},
	} {
		l.apply(fmt.Sprintf(ledgerDeployment, volume.name, volume.source))
		l.writers = append(l.writers, startWriter(t, h, volume.name, "5432", ledger.DialPostgres))
	}
	l.assertIntact()
	l.expectDirectory("compose", true)
	return l
}

// servers returns the pod of each database, once it is the only one and ready.
func (l ledgers) servers() (pods []corev1.Pod) {
	l.t.Helper()
	for _, w := range l.writers {
		pods = append(pods, e2e.WaitReady(l.t, l.Host, w.name, 1)...)
	}
	return pods
}

// awaitStopped asks the runtime, because a container can outlive its Pod.
func (l ledgers) awaitStopped(pods []corev1.Pod) {
	l.t.Helper()
	lab.Eventually(l.t, e2e.Timeout, "the old servers have stopped", func() error {
		running := e2e.Tasks(l.Host)
		for _, p := range pods {
			if _, runs := running[e2e.ContainerID(&p)]; runs {
				return fmt.Errorf("pod %s is running", p.Name)
			}
		}
		return nil
	})
}

func (l ledgers) assertIntact() {
	l.t.Helper()
	for _, w := range l.writers {
		w.AwaitProgress(l.t, 50)
		w.assertHasWrites(l.t, time.Now(), w.Dial)
		l.t.Logf("%s has all %s", w.name, w.Acknowledged())
	}
}

func (l ledgers) deletePods() { l.Troupe("delete", "pods", "-l", "role=ledger") }

func (l ledgers) evictPods() {
	for _, p := range l.servers() {
		eviction := &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Namespace: p.Namespace, Name: p.Name}}
		must.Succeed(l.t, l.Client().CoreV1().Pods(p.Namespace).EvictV1(e2e.RequestContext(l.t), eviction))
	}
}

func (l ledgers) exceedStorageLimits() {
	pods := l.servers()
	for _, p := range pods {
		l.Troupe("exec", p.Name, "--", "bash", "-c", "head -c 2M /dev/zero >/scratch/file")
	}
	l.awaitStopped(pods)
	for _, p := range pods {
		e2e.WaitPod(l.t, l.Host, p.Name, "is evicted", func(p *corev1.Pod) bool { return p.Status.Reason == "Evicted" })
		l.Troupe("delete", "pod", p.Name)
	}
}

func (l ledgers) drain() {
	l.Troupe("drain", l.Name, "--delete-emptydir-data")
	l.Troupe("uncordon", l.Name)
}

func (l ledgers) forceDeleteAndRestart() {
	l.Troupe("delete", "pods", "-l", "role=ledger", "--force", "--wait=false")
	l.Kill()
	l.Up()
}

func (l ledgers) fillDisk() {
	pods := l.servers()
	free := l.disk.Fill()
	l.awaitDiskPressure(corev1.ConditionTrue)
	for _, p := range pods {
		err := l.growDatabase(p)
		l.t.Logf("a large write to %s on the full disk: %v", p.Name, err)
		if p.Labels["app"] == "reserved" && err != nil {
			l.t.Error("the reserved volume must keep working")
		}
	}
	free()
	l.awaitDiskPressure(corev1.ConditionFalse)
	l.assertIntact()
	l.deletePods() // new pods mount the volumes again, so the page cache cannot hide a lost write
}

func (l ledgers) awaitDiskPressure(status corev1.ConditionStatus) {
	l.t.Helper()
	l.waitOutput(string(status), "get", "node", l.Name, "-o", `jsonpath={.status.conditions[?(@.type=="DiskPressure")].status}`)
}

// growDatabase makes a server allocate space. The ledger's small commits fit into its current WAL segment for minutes.
func (l ledgers) growDatabase(p corev1.Pod) error {
	ctx, cancel := context.WithTimeout(l.t.Context(), e2e.Timeout)
	defer cancel()
	config, err := pgconn.ParseConfig("postgres://postgres:example@" + p.Status.PodIP + "/postgres?sslmode=disable")
	must.Succeed(l.t, err)
	config.DialFunc = l.Dial
	conn, err := pgconn.ConnectConfig(ctx, config)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	return conn.Exec(ctx, "create table ballast as select repeat('x', 1000) from generate_series(1, 80000); checkpoint").Close()
}
