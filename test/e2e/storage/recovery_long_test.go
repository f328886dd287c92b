//go:build integration && long

package storage_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// Restoring a snapshot from before a volume's move must not lose the volume's newer data. Then a new node recovers
// everything from the backup repository alone. The repository is on a worker node, so the leader accesses it
// remotely. Renaming its directory simulates unplugging its disk.
func TestClusterSurvivesOldSnapshotAndTotalLoss(t *testing.T) {
	t.Parallel()
	repository, snapshot := filepath.Join(t.TempDir(), "backups"), filepath.Join(t.TempDir(), "snapshot")
	c := e2e.StartCluster(t, 1, 1) // one server (m1) and one worker (m2)
	for _, h := range c.Hosts {
		h.LoadImages("busybox")
	}
	s := volumeHost{c.Hosts[0], t}
	s.Troupe("create", "secret", "generic", "password", "--from-literal=word=open")
	s.Troupe("cordon", "m2")
	// The pod keeper-0 mounts the PVC data-keeper-0 at /data, and bare mounts notes. waitPodOutput takes the expected
	// text, a pod and a script (claims_test.go).
	s.apply(keeperStatefulSet(1), claim("notes", "16Mi"), podWithVolume("bare", pvcSource("notes")))
	s.waitPodOutput("old", "keeper-0", "echo old | tee /data/file")
	s.waitPodOutput("two", "bare", "echo two | tee /data/file")
	s.Troupe("uncordon", "m2")

	s.Troupe("snapshot", "save", snapshot)
	before := s.waitVolumeStatus("data-keeper-0", "Bound")
	s.Troupe("volume", "move", "data-keeper-0", "--to", "m2")
	s.waitDiskRemoved(before)
	s.waitPodOutput("one", "keeper-0", "echo one | tee /data/file")
	s.Troupe("snapshot", "restore", snapshot)
	s.waitOutput("No PVC is missing", "volume", "restore", "--missing")
	s.waitPodOutput("one", "keeper-0", "cat /data/file")

	// The last word of the output is the repository's encryption key.
	words := strings.Fields(s.Troupe("volume", "repository", "default", "m2:"+repository))
	s.waitOutput("(this cluster)", "snapshot", "backups")
	s.Troupe("volume", "backup", "data-keeper-0")
	s.Troupe("volume", "backup", "notes")
	s.Troupe("volume", "restore", "data-keeper-0", "--to", "m1")
	s.waitPodOutput("one", "keeper-0", "cat /data/file")
	if err := os.Rename(repository, repository+"-found"); err != nil {
		t.Fatal(err)
	}
	s.expectFailure("mount its disk", "volume", "backup", "notes")

	// recoverOn runs the manual's procedure. checkRecovered expects "one", "two" and the Secret (recovery_test.go).
	fresh := e2e.NewHost(t, lab.Options{Containerd: c.Containerd})
	recoverOn(t, fresh, repository+"-found", words[len(words)-1]).checkRecovered(repository + "-found")
}
