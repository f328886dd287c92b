//go:build integration && long

package backups

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/maintenance"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
)

// shortKept is the number of backups that keepFew leaves.
const shortKept = 3

// keepFew makes backups expire early, so that the maintenance deletes data within a week.
func (c *cluster) keepFew() {
	c.troupe("annotate", "pvc", "data", "troupe.sh/backup-keep=1", "--overwrite")
}

// expectDeletions fails unless a pack of the volume is deleted while f runs.
func (c *cluster) expectDeletions(f func()) {
	c.t.Helper()
	before := c.store.blobs(volumePath)
	f()
	after := c.store.blobs(volumePath)
	for name := range before {
		if strings.HasPrefix(name, "p") && after[name] == 0 {
			return
		}
	}
	c.t.Fatalf("day %d: the maintenance has deleted no data", c.today)
}

// duringMaintenance lets a day pass, and calls f while the maintenance waits for its nth write.
func (c *cluster) duringMaintenance(n int, f func()) {
	trap := c.store.setTrap(n)
	defer close(trap.release)
	wake(c.today+1, c)
	select {
	case <-trap.reached:
		f()
	case <-time.After(timeout):
		c.t.Fatalf("day %d: the maintenance has made fewer than %d writes", c.today, n)
	}
}

func TestVolumeMovesBetweenNodes(t *testing.T) {
	onEachStore(t, func(t *testing.T, s *store) {
		c := newCluster(t, s, currentRelease, 2)
		c.keepFew()
		c.pass(6)
		for range 2 {
			to := c.nodes[0].Name
			if c.volumeStatus().Node == to {
				to = c.nodes[1].Name
			}
			c.troupe("volume", "move", "data", "--to", to)
			c.expectDeletions(func() { c.pass(3) })
		}
		restoreAll(currentRelease, shortKept, c)
	})
}

// Both clusters have a PVC of the same name, and back up while the owner's maintenance runs.
func TestTwoClustersShareARepository(t *testing.T) {
	onEachStore(t, func(t *testing.T, s *store) {
		first := newCluster(t, s, currentRelease, 1)
		first.keepFew()
		first.troupe("volume", "backup", "data")
		first.expect(maintenance.Succeeded)
		second := newCluster(t, s, currentRelease, 1)
		second.keepFew()
		passTogether := func(days int) {
			for range days {
				wake(first.today+1, first, second)
				first.expect(maintenance.Succeeded)
				second.expect(maintenance.Skipped)
			}
		}
		passTogether(2)
		first.expectDeletions(func() { passTogether(7) })

		first.nodes[0].End()
		wake(second.today+20, second)
		second.expect(maintenance.Skipped)
		second.today++
		second.expectDeletions(func() { second.pass(3) })
		restoreAll(currentRelease, 2*shortKept, second, first)
	})
}

func TestRestoreAndCrashDuringMaintenance(t *testing.T) {
	onEachStore(t, func(t *testing.T, s *store) {
		c := newCluster(t, s, currentRelease, 1)
		node := c.nodes[0]
		c.keepFew()
		c.pass(7)
		for _, write := range []int{5, 10, 15} {
			c.duringMaintenance(write, func() {
				oldest := must.Get(e2e.DialSDK(t, node).VolumeBackups(t.Context(), "default", "data", ""))(t).Items[0]
				if restoreVolume(t, node, oldest.Id) != c.written[dateOf(oldest.Moment.AsTime())].checksums {
					t.Errorf("a restore at write %d of the maintenance has other files than the volume had", write)
				}
			})
			c.expect(maintenance.Succeeded)
		}
		for write := 1; write <= 15; write += 2 {
			c.duringMaintenance(write, node.Reboot)
			node.Up()
			c.expect(maintenance.Succeeded)
		}
		c.expectDeletions(func() { c.pass(2) })
		restoreAll(currentRelease, shortKept, c)
	})
}

// The store's clock jumps too, as that of a node's own disk does, so Kopia's comparison of the two finds nothing.
func TestClockJumpsByAYearAndBack(t *testing.T) {
	onEachStore(t, func(t *testing.T, s *store) {
		c := newCluster(t, s, currentRelease, 1)
		c.keepFew()
		c.pass(5)
		realDate := c.today
		step := func(date int) {
			c.write(date)
			c.today = date
			s.clock.SetOffset(offsetOf(date))
			c.nodes[0].SetClockOffset(offsetOf(date))
			c.expect(maintenance.Postponed)
		}
		step(realDate + 365)
		for range 3 { // a restarted agent knows of no step
			wake(c.today+1, c)
			c.expect(maintenance.Skipped)
		}
		step(realDate + 4)
		c.pass(1)
		c.expectDeletions(func() { c.pass(6) })
		restoreAll(currentRelease, shortKept, c)
	})
}

// passUntil lets up to limit days pass, until a day's backup succeeds or lacks space.
func (c *cluster) passUntil(wantSuccess bool, limit int) {
	c.t.Helper()
	for passed := 1; passed <= limit; passed++ {
		wake(c.today+1, c)
		if c.release == currentRelease {
			c.awaitMaintenance()
		}
		var succeeded bool
		c.eventually("a backup is attempted", func() error {
			succeeded = dateOf(c.volumeStatus().BackedUp) == c.today
			if succeeded || c.lackedSpaceToday() {
				return nil
			}
			return errors.New("it has neither succeeded nor lacked space")
		})
		if succeeded == wantSuccess {
			c.t.Logf("after %d days, the backup succeeds: %t", passed, succeeded)
			return
		}
	}
	c.t.Fatalf("day %d: after %d days, the backup still succeeds: %t", c.today, limit, !wantSuccess)
}

func (c *cluster) lackedSpaceToday() bool {
	today := dateZero.AddDate(0, 0, c.today).Format(time.DateOnly)
	events := c.troupe("get", "events", "--field-selector=reason=BackupFailed", `-o=jsonpath={range .items[*]}{.lastTimestamp} {.message}{"\n"}{end}`)
	for line := range strings.Lines(events) {
		if strings.HasPrefix(line, today) && strings.Contains(line, "in the repository directory") {
			return true
		}
	}
	return false
}

// Each backup takes several packs, so a failing one has already stored some.
func TestFullRepositoryRecovers(t *testing.T) {
	t.Parallel()
	c := newCluster(t, newDirectoryOfSize(t, "600M"), previousRelease, 1)
	c.dumpKiB = 45 << 10
	c.keepFew()
	c.passUntil(false, 15) // expired backups fill it
	c.use(currentRelease)
	c.passUntil(true, 5)
	c.pass(5)

	c.troupe("annotate", "pvc", "data", "troupe.sh/backup-keep=30", "--overwrite")
	c.passUntil(false, 15) // kept backups fill it
	c.keepFew()
	c.passUntil(true, 6)
	restoreAll(currentRelease, shortKept, c)
}

func TestBucketForbidsDeletion(t *testing.T) {
	t.Parallel()
	s := newBucket(t)
	s.forbidsDeletion.Store(true)
	c := newCluster(t, s, currentRelease, 1)
	c.keepFew()
	for range 4 {
		wake(c.today+1, c)
		c.expect(maintenance.Failed)
	}
	expectProblem := func(want bool) {
		c.eventually("why reports the state of the maintenance", func() error {
			out, _, _ := c.nodes[0].TryTroupe("", "why", "-A", "-o", "json")
			if got := strings.Contains(out, "BackupMaintenanceFailed") && strings.Contains(out, "to delete objects"); got != want {
				return fmt.Errorf("it prints %s", out)
			}
			return nil
		})
	}
	expectProblem(true)
	restoreAll(currentRelease, shortKept, c)

	s.forbidsDeletion.Store(false)
	c.expectDeletions(func() { c.pass(4) })
	expectProblem(false)
}
