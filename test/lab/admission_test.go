//go:build integration

package lab

import (
	"path/filepath"
	"testing"
)

// Test processes limit their concurrent agents through a shared lock file. tryReserve(n, limit) takes n slots if
// the others hold fewer than limit, and closing the file releases them.
func TestAgentsAreLimitedAcrossReservations(t *testing.T) {
	const limit = 4
	name := filepath.Join(t.TempDir(), "lock")
	cluster, next := openReservationAt(t, name), openReservationAt(t, name)
	defer next.file.Close()
	if !cluster.tryReserve(3, limit) || !next.tryReserve(0, limit) {
		t.Fatal("a test is refused below the limit")
	}
	// Running agents count even beyond the three slots that the cluster has reserved.
	for _, host := range []string{"a", "b", "c", "d"} {
		cluster.setRunning(host, true)
	}
	if next.tryReserve(1, limit) {
		t.Error("a test is admitted although a cluster has grown to the limit")
	}
	cluster.file.Close()
	if !next.tryReserve(limit+1, limit) {
		t.Error("a cluster that is larger than the limit is refused on an idle machine")
	}
}
