//go:build integration && long

package storage_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/ledger"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

// A client writes to PostgreSQL throughout the commands of docs/operate/move-cluster.md. The new hosts get the image,
// the password and the data only from the backup. The old server is m1, and the database runs on the worker m2.
func TestMoveToNewHostsLosesNoRow(t *testing.T) {
	t.Parallel()
	t.Run("the worker keeps its name", func(t *testing.T) { checkMoveToNewHosts(t, "new", "m2", "m2") })
	t.Run("the server keeps its name", func(t *testing.T) { checkMoveToNewHosts(t, "m1", "new", "m1") })
}

func checkMoveToNewHosts(t *testing.T, serverName, workerName, wantNode string) {
	c := e2e.NewCluster(t)
	c.Containerd = nil // a shared containerd would already have the image
	c.Start(1, 1)
	old, server, worker := volumeHost{c.Hosts[0], t}, c.Host(serverName), c.Host(workerName)
	location := e2e.StartBucketOn(t, c.Host("s3"))
	keyFile := filepath.Join(t.TempDir(), "key.txt")
	must.Succeed(t, os.WriteFile(keyFile, []byte("the key\n"), 0o600))
	e2e.RunWithS3Keys(t, old.Host, "volume", "repository", "default", location, "--key-file", keyFile)
	old.LoadImages("example-postgres")
	old.Troupe("cordon", "m1")
	old.apply(databaseManifest(t, "postgres"))
	old.Troupe("create", "poddisruptionbudget", "postgres", "--selector=app=postgres", "--min-available=1")

	var entry atomic.Pointer[lab.Host] // where the client's DNS record points
	entry.Store(old.Host)
	w := startWriter(t, old.Host, "postgres", "5432", func(ctx context.Context, _ *lab.Host, address string) (ledger.Store, error) {
		return ledger.DialPostgres(ctx, entry.Load(), address)
	})
	w.AwaitProgress(t, 200)
	old.Troupe("uncordon", "m1")

	hosts := map[string][]*lab.Host{
		"# On an old server": {old.Host}, "# On each old node": c.Hosts, "# On the new server": {server}, "# On another new node": {worker},
	}
	placeholders := []string{"OLD-NAME", lab.MembersOf(t, old.Host).Cluster, "s3:https://s3.example.com/bucket/troupe", location, "key.txt", keyFile}
	page, err := os.ReadFile(repo.Path("docs/operate/move-cluster.md"))
	must.Succeed(t, err)
	for _, step := range e2e.Steps(string(page)) {
		where, commands, _ := strings.Cut(step.Commands, "\n")
		if hosts[where] == nil {
			t.Fatalf("the page does not say where to run:\n%s", step.Commands)
		}
		for line := range strings.Lines(commands) {
			args := strings.Fields(strings.NewReplacer(placeholders...).Replace(line))[1:]
			if args[0] == "drain" {
				w.AwaitProgress(t, 200) // rows that the first backup lacks
			}
			for _, h := range slices.Backward(hosts[where]) {
				if out := e2e.RunWithS3Keys(t, h, args...); args[0] == "token" {
					placeholders = append(placeholders, "TOKEN", strings.TrimSpace(out))
				}
			}
		}
	}

	t.Logf("the old cluster acknowledged %d rows", len(w.Acknowledged()))
	switched := time.Now()
	entry.Store(server)
	w.AwaitProgress(t, 50)
	w.assertHasWrites(t, time.Now(), w.Dial)
	if node := e2e.Pod(t, server, "postgres-0").Spec.NodeName; node != wantNode {
		t.Errorf("PostgreSQL runs on %s, want %s", node, wantNode)
	}

	t.Log("the way back finds the old data")
	worker.Down()
	server.Down()
	for _, h := range c.Hosts {
		h.Up()
	}
	old.Troupe("uncordon", "--selector", "kubernetes.io/os=linux")
	entry.Store(old.Host)
	w.AwaitProgress(t, 50)
	w.assertHasWrites(t, switched, w.Dial)
}
