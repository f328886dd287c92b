//go:build integration && long

package backups

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// restoreAll restores every backup of clusters with the same store, on a new host that runs a release. There must be
// at least want backups of the volume.
func restoreAll(release string, want int, clusters ...*cluster) {
	c := clusters[0]
	wasWritten := func(b *messages.Backup, matches func(contents) bool) bool {
		return slices.ContainsFunc(clusters, func(c *cluster) bool {
			written, found := c.written[dateOf(b.Moment.AsTime())]
			return found && matches(written)
		})
	}
	passed := c.t.Run(fmt.Sprintf("restore on day %d with %s", c.today, filepath.Base(release)), func(t *testing.T) {
		h := c.newHost(t, release)
		h.Up()
		c.addRepository(h, "--read-only")
		client := e2e.DialSDK(t, h)
		volumes := must.Get(client.VolumeBackups(t.Context(), "default", "data", "default"))(t).Items
		states := must.Get(client.StateBackups(t.Context(), "default"))(t)
		if len(volumes) < want || len(states) < min(want, kept) {
			t.Fatalf("there are %d backups of the volume and %d of the state, want at least %d", len(volumes), len(states), want)
		}
		for _, b := range volumes {
			sums := restoreVolume(t, h, b.Id)
			if !wasWritten(b, func(w contents) bool { return w.checksums == sums }) {
				t.Errorf("the backup of %s has other files than the volume had:\n%s", b.Moment.AsTime(), sums)
			}
		}
		for _, b := range states {
			h.Troupe("snapshot", "restore-from", "default", "--backup", b.Id)
			diary := must.Get(h.Client().CoreV1().Secrets("default").Get(t.Context(), "diary", metav1.GetOptions{}))(t)
			if !wasWritten(b, func(w contents) bool { return w.diary == string(diary.Data["entry"]) }) {
				t.Errorf("the state of %s has another Secret than the cluster had", b.Moment.AsTime())
			}
		}
		t.Logf("restored %d backups of the volume and %d of the state", len(volumes), len(states))
	})
	if !passed {
		c.t.FailNow()
	}
}

// restoreVolume restores a backup into a new PVC, and returns the checksums of its files.
func restoreVolume(t *testing.T, h *lab.Host, backup string) string {
	claim := "copy-" + backup
	h.Troupe("volume", "restore", claim, "--of", "data", "--backup", backup)
	return sumAndDelete(t, h, claim)
}

func sumAndDelete(t *testing.T, h *lab.Host, claim string) string {
	sum := exec.Command("sh", "-c", sumFiles)
	sum.Dir = t.TempDir()
	h.Troupe("volume", "export", claim, sum.Dir)
	h.Troupe("delete", "pvc", claim, "--wait=false")
	return string(must.Get(sum.Output())(t))
}
