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

// runsToDelete is the number of daily runs after which the maintenance has deleted the data of an expired backup.
const runsToDelete = 5

// keepMany lets no backup expire.
func (c *cluster) keepMany() {
	c.troupe("annotate", "pvc", "data", "troupe.sh/backup-keep=30", "--overwrite")
}

// keepFew makes backups expire early, so that the maintenance deletes data within ten days.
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

// pin takes a backup of today's data that does not expire, so that it lives through what follows.
func (c *cluster) pin() { c.troupe("volume", "backup", "data") }

const writeSchedule = "PUT " + scheduleBlob

// holdMaintenance lets days pass until a maintenance has come to the last of steps.
func (c *cluster) holdMaintenance(steps ...string) *trap {
	trap := c.store.setTrap(append([]string{writeSchedule}, steps...)...)
	for range 4 { // a run has nothing to delete if no backup has expired since the last
		wake(c.today+1, c)
		held := false
		c.eventually("the maintenance is held or has ended", func() error {
			select {
			case <-trap.reached:
				held = true
				return nil
			default:
				pv, _ := c.objects()
				return c.checkToday("attempt", maintenance.RecordsOf(pv)[0].Attempted)
			}
		})
		if held {
			return trap
		}
		c.expect(maintenance.Succeeded)
	}
	c.t.Fatalf("day %d: no maintenance has made the requests %q", c.today, steps)
	return nil
}

// The previous release writes the backups, and they expire after the upgrade.
func TestExistingRepositoryShrinks(t *testing.T) {
	onEachStore(t, func(t *testing.T, s *store) {
		c := newCluster(t, s, previousRelease, 1)
		c.keepMany()
		c.pass(4)
		c.pin()
		c.pass(12)
		before, _ := s.usage(volumePath)
		c.keepFew()
		c.use(currentRelease)
		c.pass(1 + runsToDelete) // the first run can precede the first backup
		// The static file and the logs, and a dump and a table for each backup that is kept or has expired recently.
		const limit = (1024 + 512 + (1+shortKept+runsToDelete)*2*256 + 512) << 10 // the last term is for indexes and directories
		after, _ := s.usage(volumePath)
		if t.Logf("the repository went from %d to %d bytes", before, after); after > limit {
			t.Errorf("want at most %d", limit)
		}
		restoreAll(currentRelease, 1+shortKept, c)
	})
}

func TestVolumeMovesBetweenNodes(t *testing.T) {
	onEachStore(t, func(t *testing.T, s *store) {
		c := newCluster(t, s, currentRelease, 2)
		c.keepFew()
		c.pass(shortKept + runsToDelete)
		for range 2 {
			to := c.nodes[0].Name
			if c.volumeStatus().Node == to {
				to = c.nodes[1].Name
			}
			c.pin()
			c.troupe("volume", "move", "data", "--to", to)
			c.expectDeletions(func() { c.pass(3) })
		}
		restoreAll(currentRelease, 2+shortKept, c)
	})
}

// Both clusters have a PVC of the same name, and their schedules coincide.
func TestTwoClustersShareARepository(t *testing.T) {
	onEachStore(t, func(t *testing.T, s *store) {
		first := newCluster(t, s, currentRelease, 1)
		first.keepFew()
		first.pin()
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
		first.expectDeletions(func() { passTogether(4 + runsToDelete) })

		first.nodes[0].End()
		wake(second.today+20, second)
		second.expect(maintenance.Skipped)
		second.today++ // the three weeks end during this day
		second.expectDeletions(func() { second.pass(3) })
		restoreAll(currentRelease, 2*shortKept, second, first)
	})
}

func TestRestoreAndCrashDuringMaintenance(t *testing.T) {
	onEachStore(t, func(t *testing.T, s *store) {
		c := newCluster(t, s, currentRelease, 1)
		node := c.nodes[0]
		c.keepFew()
		c.pass(2)
		c.pin()
		c.pass(2 + runsToDelete)

		// The restore reads the index before the maintenance changes anything, and the data after that has ended.
		maintaining := c.holdMaintenance()
		pinned := must.Get(e2e.DialSDK(t, node).VolumeBackups(t.Context(), "default", "data", ""))(t).Items[0]
		reading := s.setTrap(`(GET|HEAD) p\w{32}`)
		restore := node.TroupeCommand(t.Context(), "volume", "restore", "copy", "--of", "data", "--backup", pinned.Id)
		must.Succeed(t, restore.Start())
		select {
		case <-reading.reached:
		case <-time.After(timeout):
			t.Fatal("the restore has read no pack")
		}
		close(maintaining.release)
		c.expect(maintenance.Succeeded)
		close(reading.release)
		must.Succeed(t, restore.Wait())
		if sumAndDelete(t, node, "copy") != c.written[dateOf(pinned.Moment.AsTime())].checksums {
			t.Error("the restore has other files than the volume had")
		}

		crashes := [][]string{
			{writeSchedule},
			{"PUT xn"}, // the marks of deleted contents
			{"PUT xw"}, // the deletion watermark
			{"PUT xw", writeSchedule, "DELETE [pq]|" + writeSchedule}, // a directory's deletions cannot be held
			{"PUT p"},                          // a rewritten pack
			{"PUT p", "PUT xn"},                // its index
			{"PUT p", "PUT xn", writeSchedule}, // the record that delays the old pack's deletion
		}
		for i, steps := range crashes {
			held := c.holdMaintenance(steps...)
			node.Reboot()
			close(held.release)
			node.Up()
			c.expect(maintenance.Succeeded)
			if i == len(crashes)/2 {
				c.pin()
			}
		}
		c.expectDeletions(func() { c.pass(2) })
		restoreAll(currentRelease, 2+shortKept, c)
	})
}

// The store's clock jumps too, as that of a node's own disk does, so Kopia's comparison of the two finds nothing.
func TestClockJumpsByAYearAndBack(t *testing.T) {
	onEachStore(t, func(t *testing.T, s *store) {
		c := newCluster(t, s, currentRelease, 1)
		c.keepFew()
		c.pass(5)
		c.pin()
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
		c.pin()
		step(realDate + 4)
		c.pass(1)
		c.expectDeletions(func() { c.pass(3 + runsToDelete) })
		restoreAll(currentRelease, 2+shortKept, c)
	})
}

// passUntil lets up to limit days pass, until a day's backup succeeds or lacks space.
func (c *cluster) passUntil(wantSuccess bool, limit int) {
	c.t.Helper()
	for passed := 1; passed <= limit; passed++ {
		wake(c.today+1, c)
		c.awaitMaintenance()
		var succeeded bool
		c.eventually("a backup is attempted", func() error {
			succeeded = dateOf(c.volumeStatus().BackedUp) == c.today
			if succeeded || c.lackedSpaceToday() {
				return nil
			}
			return errors.New("it has neither succeeded nor lacked space")
		})
		if succeeded == wantSuccess {
			c.t.Logf("after %d days, the repository is full: %t", passed, !succeeded)
			return
		}
	}
	c.t.Fatalf("day %d: after %d days, the repository is full: %t", c.today, limit, wantSuccess)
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
	c := newCluster(t, newDirectoryOfSize(t, "700M"), currentRelease, 1)
	c.dumpKiB = 45 << 10
	c.keepMany()
	c.passUntil(false, 18)
	c.keepFew()
	c.passUntil(true, 3+runsToDelete)
	c.pass(runsToDelete)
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
	c.expectDeletions(func() { c.pass(1 + runsToDelete) })
	expectProblem(false)
}
