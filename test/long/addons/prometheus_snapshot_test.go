//go:build integration

package addons_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/snapshots"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

func TestPrometheusAlertsWhileAServerCannotSaveSnapshots(t *testing.T) {
	t.Parallel()
	const interval = 10 * time.Second
	root := must.Get(lab.Root())(t)
	server := e2e.StartCluster(t, 1, 0, "--snapshot-interval="+interval.String()).Hosts[0]
	dir := configurePrometheus(t, root, server)
	overdue := alertQuery(t, dir, "TroupeStateSnapshotOverdue")

	await := startPrometheus(t, server, root, dir)
	await("troupe_state_snapshot_interval_seconds == %g", interval.Seconds())
	await("absent(%s)", overdue)

	// A directory in the place of the temporary file makes every snapshot fail.
	partial := filepath.Join(snapshots.Dir(server.Data), "partial")
	lab.Eventually(t, e2e.Timeout, "no snapshot is being written", func() error { return os.Mkdir(partial, 0o700) })
	// The query's value is the newest snapshot's age, which briefly exceeds one interval even on a healthy server.
	await("(%s) > %g", overdue, 2*interval.Seconds())

	must.Succeed(t, os.Remove(partial))
	await("absent(%s)", overdue)
}
