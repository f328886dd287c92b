//go:build integration && long

package backups

import (
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
)

var days = flag.Int("days", 400, "the number of days of TestRepositoryLevelsOff; at least 200")

func onEachStore(t *testing.T, test func(*testing.T, *store)) {
	t.Parallel()
	t.Run("directory", func(t *testing.T) {
		t.Parallel()
		test(t, newDirectory(t))
	})
	t.Run("S3", func(t *testing.T) {
		t.Parallel()
		test(t, newBucket(t))
	})
}

// The repository begins with the previous release. Kopia compacts its index in cycles of some weeks, so the test
// compares the means of long periods.
func TestRepositoryLevelsOff(t *testing.T) {
	onEachStore(t, func(t *testing.T, s *store) {
		const beforeUpgrade = 20
		period := *days / 4
		c := newCluster(t, s, previousRelease, 1)
		c.pass(beforeUpgrade)
		c.use(currentRelease)
		names := []string{"bytes per 1,000 bytes of data", "index blobs", "requests per backup", "requests per maintenance"}
		samples := map[string][][]int64{} // by path and day, in the order of names
		for c.today < *days {
			for _, path := range repositories {
				s.takeRequests(path) // those of restores
			}
			c.pass(1)
			for _, path := range repositories {
				bytes, indexes := s.usage(path)
				ofBackup, ofMaintenance := s.takeRequests(path)
				samples[path] = append(samples[path], []int64{1000 * bytes / c.dataSize(path), indexes, ofBackup, ofMaintenance})
				if c.today%20 == 1 {
					t.Logf("day %d: %s has %d bytes and %d index blobs; %d requests for the backup", c.today, path, bytes, indexes, ofBackup)
				}
			}
			if c.today%period == 0 {
				restoreAll(currentRelease, kept, c)
			}
		}
		for _, path := range repositories {
			periods := slices.Collect(slices.Chunk(samples[path][period-beforeUpgrade:], period))
			for i, name := range names {
				second, third, last := mean(periods[0], i), mean(periods[1], i), mean(periods[2], i)
				t.Logf("%s: %s in the second, third and last quarter: %.0f, %.0f, %.0f", path, name, second, third, last)
				// Steady growth would be a factor of 2.3. The index keeps an entry for each deleted content.
				if second == 0 || last > 1.3*second {
					t.Errorf("%s: the %s do not level off", path, name)
				}
			}
		}
		if row := c.troupe("volume", "repository"); !strings.Contains(row, "Mi") || !strings.HasSuffix(row, " ago") {
			t.Errorf("the list lacks the size or the last maintenance:\n%s", row)
		}
	})
}

// dataSize returns the size of what is backed up to a repository. The state grows, because its Events and its watch
// history expire by running time, of which these agents get seconds a day.
func (c *cluster) dataSize(path string) int64 {
	if path == volumePath {
		return int64(otherFilesKiB+c.dumpKiB) << 10
	}
	file := filepath.Join(c.t.TempDir(), "snapshot")
	defer os.Remove(file)
	c.troupe("snapshot", "save", file)
	return must.Get(os.Stat(file))(c.t).Size()
}

func mean(samples [][]int64, column int) (m float64) {
	for _, s := range samples {
		m += float64(s[column]) / float64(len(samples))
	}
	return m
}
