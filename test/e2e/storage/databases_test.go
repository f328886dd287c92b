//go:build integration

package storage_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/ledger"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

// databases runs examples/databases under load, on m2 and m3. The clients and the backups are on the
// server m1.
type databases struct {
	volumeHost
	cluster *lab.Cluster
	writers []*dbWriter
}

// dbWriter writes to a database through its Service. It stores consecutive numbers, and records when each was
// acknowledged. AwaitProgress waits for that many more.
type dbWriter struct {
	*ledger.Writer
	name      string
	dialerFor func(ip string) ledger.Dialer
}

func startWriter(t *testing.T, h *lab.Host, name, port string, dial func(context.Context, *lab.Host, string) (ledger.Store, error)) *dbWriter {
	t.Helper()
	dialerFor := func(ip string) ledger.Dialer {
		return func(ctx context.Context) (ledger.Store, error) { return dial(ctx, h, ip+":"+port) }
	}
	service := h.Troupe("get", "service", name, "-o", "jsonpath={.spec.clusterIP}")
	return &dbWriter{ledger.Start(t, name, 5*time.Millisecond, dialerFor(service)), name, dialerFor}
}

// assertHasWrites fails unless a database has all that was acknowledged until then.
func (w *dbWriter) assertHasWrites(t *testing.T, until time.Time, dial ledger.Dialer) {
	t.Helper()
	if lost := w.Missing(t, until, dial); len(lost) > 0 {
		t.Fatalf("%s has lost %s", w.name, lost)
	}
}

func databaseManifest(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(repo.Path("examples/databases/" + name + ".yaml"))
	if err != nil {
		t.Fatal(err)
	}
	return "---\n" + string(text)
}

const failingOver = `apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: failing-over}
provisioner: troupe.sh/local
parameters: {failoverAfter: 1s}
`

// Clients keep writing to PostgreSQL and Redis while their local volumes are moved, backed up and lose power. No
// acknowledged write may be lost. A failover uses the standby copy, a periodic copy on another node, so it may
// lose only later writes.
func TestDatabasesKeepWhatTheyAcknowledge(t *testing.T) {
	t.Parallel()
	checkDatabases(t, databaseManifest, func(volumeHost) {})
}

// checkDatabases calls checkVolumes before each part.
func checkDatabases(t *testing.T, manifest func(t *testing.T, name string) string, checkVolumes func(volumeHost)) {
	backups := t.TempDir()
	// A node is unreachable after 8 s without a heartbeat. After 10 s, it kills the pods that must not run twice.
	c := e2e.NewDetectingCluster(t, "silence: 8s, unreachable: 2s, lease: 10s")
	c.Containerd = nil // the test powers nodes off
	// The cluster has one server (m1) and two workers (m2, m3).
	c.Start(1, 2)
	d := databases{volumeHost: volumeHost{c.Hosts[0], t}, cluster: c}
	for _, h := range c.Hosts[1:] {
		h.LoadImages("example-postgres", "example-redis")
	}
	d.Troupe("cordon", "m1", "m3")
	d.Troupe("volume", "repository", "default", backups)
	d.apply(failingOver, manifest(t, "postgres"),
		strings.Replace(manifest(t, "redis"), "accessModes:", "storageClassName: failing-over\n      accessModes:", 1))
	d.writers = []*dbWriter{startWriter(t, d.Host, "postgres", "5432", ledger.DialPostgres), startWriter(t, d.Host, "redis", "6379", ledger.DialRedis)}
	d.assertIntact()
	d.expectFailure("cordoned", "volume", "move", "data-redis-0", "--to", "m3")
	d.Troupe("uncordon", "m3")
	for _, part := range []struct {
		name string
		f    func(databases)
	}{
		{"moved", databases.moved},
		{"agents are killed in a move", databases.killedInAMove},
		{"backed up and restored", databases.restored},
		{"their node loses power", databases.unplugged},
		{"their node is lost", databases.lost},
	} {
		checkVolumes(d.volumeHost)
		if d.subtest(part.name, func(s volumeHost) { part.f(databases{s, c.For(s.t), d.writers}) }); t.Failed() {
			t.Fatal(d.Troupe("why"), d.Troupe("volume", "ls"), d.Troupe("events"))
		}
	}
}

func (w *dbWriter) claim() string { return "data-" + w.name + "-0" }

// assertIntact checks that both databases accept writes and have every acknowledged write.
func (d databases) assertIntact() {
	d.t.Helper()
	for _, w := range d.writers {
		w.AwaitProgress(d.t, 50)
		w.assertHasWrites(d.t, time.Now(), w.Dial)
	}
}

func (d databases) moved() {
	for _, w := range d.writers {
		was := d.waitVolumeStatus(w.claim(), "Bound")
		out := d.Troupe("volume", "move", w.claim(), "--to", "m3")
		if d.t.Log(out); !strings.Contains(out, "is ready on m3, after a stop of") {
			d.t.Error("the output does not report that the pod is ready again")
		}
		d.waitDiskRemoved(was)
	}
	d.assertIntact()
	d.expectFailure("default/data-postgres-0", "leave", "m3")
}

// killedInAMove kills the destination, the source and the leader, each during one move. A move that is
// aborted is requested again.
func (d databases) killedInAMove() {
	hosts := d.cluster.Hosts
	for i, victim := range []*lab.Host{hosts[1], hosts[1], hosts[0]} {
		to := hosts[1+i%2].Name
		for _, w := range d.writers {
			// The annotation requests a move as the CLI does, but without waiting. The moves go to m2, m3 and m2.
			d.Troupe("annotate", "pv", d.waitVolumeStatus(w.claim(), "Bound").Volume, fmt.Sprintf(`troupe.sh/request={"id": "%d", "verb": "move", "node": %q}`, i, to))
		}
		victim.Kill()
		victim.Up()
		for _, w := range d.writers {
			d.waitVolume(w.claim(), "is on "+to, func(v listedVolume) bool {
				if v.Status == "Bound" && v.Node != to {
					d.t.Log(d.TryTroupe("", "volume", "move", w.claim(), "--to", to))
				}
				return v.Status == "Bound" && v.Node == to
			})
		}
		d.assertIntact()
	}
}

func (d databases) restored() {
	for _, w := range d.writers {
		// Back up under load, and restore into a second database.
		began, twin := time.Now(), w.name+"-twin"
		d.t.Log(d.Troupe("volume", "backup", w.claim()))
		d.t.Log(d.Troupe("volume", "restore", "data-"+twin+"-0", "--of", w.claim(), "--to", "m3"))
		d.apply(strings.NewReplacer("name: "+w.name, "name: "+twin, "app: "+w.name, "app: "+twin).Replace(databaseManifest(d.t, w.name)))
		address := e2e.WaitReady(d.t, d.Host, twin, 1)[0].Status.PodIP
		w.assertHasWrites(d.t, began, w.dialerFor(address))
		d.Troupe("delete", "statefulset", twin)

		// Restore in place, with no writes between the backup and the restore.
		func() {
			resume := w.Pause()
			defer resume()
			d.t.Log(d.Troupe("volume", "backup", w.claim()), d.Troupe("volume", "restore", w.claim()))
		}()
	}
	d.assertIntact()
}

func (d databases) unplugged() {
	m2 := d.cluster.Hosts[1]
	m2.Unplug()
	d.waitOutput("the last backup lacks data written after", "why", "pod", "postgres-0")
	d.expectFailure("no standby copy", "volume", "failover", "data-postgres-0")
	m2.Up()
	d.assertIntact()
}

// lost partitions m2, which keeps running. Redis's StorageClass fails over automatically, and
// PostgreSQL's on an administrator's command.
func (d databases) lost() {
	m2, began := d.cluster.Hosts[1], time.Now()
	copied := map[string]time.Time{}
	d.Troupe("annotate", "pvc", "data-postgres-0", "data-redis-0", "troupe.sh/copy-schedule=@every 2s")
	for _, w := range d.writers {
		first := d.waitVolume(w.claim(), "has a copy", func(v listedVolume) bool { return v.Copied.After(began) && v.CopyOn == "m3" })
		copied[w.name] = d.waitVolume(w.claim(), "has another", func(v listedVolume) bool { return v.Copied.After(first.Copied) }).Copied
	}
	old := e2e.ContainerID(e2e.Pod(d.t, d.Host, "redis-0"))
	d.cluster.Net.Cut(m2)
	d.waitOutput("m3", "get", "pod", "redis-0", "-o", "jsonpath={.spec.nodeName}")
	if _, runs := e2e.Tasks(m2)[old]; runs {
		d.t.Error("Redis was rescheduled while it still runs on the lost node")
	}
	d.waitOutput("the copy on node m3 lacks data written after", "why", "pod", "postgres-0")
	d.expectFailure("its pods may still be running", "volume", "failover", "data-postgres-0")
	m2.Unplug()
	d.Troupe("taint", "nodes", "m2", "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute")
	d.t.Log(d.Troupe("volume", "failover", "data-postgres-0"))
	for _, w := range d.writers {
		w.AwaitProgress(d.t, 50)
		w.assertHasWrites(d.t, copied[w.name], w.Dial)
	}

	// m2 starts again, unaware of the failover.
	d.cluster.Net.Cut(m2)
	m2.TryUp("--wait=15s")
	lab.Never(d.t, 5*time.Second, "a database runs on its old data", func() error {
		if running := e2e.Tasks(m2); len(running) > 0 {
			return fmt.Errorf("%v", running)
		}
		return nil
	})
	d.Troupe("taint", "nodes", "m2", "node.kubernetes.io/out-of-service-")
	d.cluster.Net.Heal()
	for _, w := range d.writers {
		d.waitVolume(w.claim(), "stays, and is copied back", func(v listedVolume) bool { return v.Node == "m3" && v.CopyOn == "m2" && !v.Copied.IsZero() })
	}
	// Each of the two databases has left one volume behind in its restore, and one in its failover.
	if n := strings.Count(d.Troupe("get", "pv"), "Released"); n != 4 {
		d.t.Errorf("%d volumes are kept, want those from before the restores and the failovers", n)
	}
}
