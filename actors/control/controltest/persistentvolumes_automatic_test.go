package controltest_test

import (
	"errors"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/control/persistentvolumes"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/messages"
)

// An automatic backup is the daily one of a PVC without a schedule. runWithDisks is in persistentvolumes_test.go.

// ageByADay moves the volume's recorded times into the past, because simulating a day's heartbeats is slow.
func (w *volumeWorld) ageByADay() {
	w.Advance(time.Second)
	w.updateVolume(func(v *corev1.PersistentVolume) {
		s := w.status()
		for _, t := range []*time.Time{&v.CreationTimestamp.Time, &s.Rescheduled, &s.Scheduled} {
			if !t.IsZero() {
				*t = t.Add(-24 * time.Hour)
			}
		}
		*v = *persistent.With(v, s)
	})
	w.Advance(time.Second)
}

// expectAttempts checks how many backups the nodes were asked for, and returns the last request.
func (w *volumeWorld) expectAttempts(want int) (last *messages.BackUpDisk) {
	w.T.Helper()
	w.locked(func() {
		if len(w.requests) != want {
			w.T.Fatalf("%d backups were attempted, want %d", len(w.requests), want)
		}
		if want > 0 {
			last = w.requests[want-1]
		}
	})
	return last
}

func TestAPVCIsBackedUpDailyOnceARepositoryTakesIt(t *testing.T) {
	deps := actors.ControlDeps{StateBackups: persistentvolumes.StateBackups{Repository: "state"}}
	runWithDisksAndDeps(t, deps, nil, func(w *volumeWorld) {
		readOnly := repository("default", "a:/theirs")
		persistent.SetRepositoryStatus(readOnly, persistent.RepositoryStatus{ReadOnly: true})
		w.Create(readOnly)
		w.Create(repository("state", "a:/state"))
		w.ageByADay()
		w.expectAttempts(0)
		w.expectWhy("is on node b", "backed up")

		t.Log("the volume's time of day has passed, so it waits for the next")
		usb := api.KeyOf(w.Create(repository("usb", "a:/usb")))
		w.Advance(time.Minute)
		w.expectAttempts(0)
		w.ageByADay()
		r := w.expectAttempts(1)
		if root := r.To.Root; root.Path != "/usb" || !root.Automatic || r.LongestPause.AsDuration() != 3*time.Second || !r.Scheduled || r.Keep < 7 {
			t.Errorf("got %v, want a scheduled, automatic backup to /usb that pauses for 3s and keeps at least 7", r)
		}
		w.expectBackup("OK")

		w.request(persistent.Request{Verb: persistent.BackUp})
		if r := w.expectAttempts(2); r.To.Root.Path != "/usb" || r.To.Root.Automatic || r.LongestPause.AsDuration() != 20*time.Second {
			t.Errorf("got %v, want a backup to /usb with the usual limits", r)
		}

		controltest.Update(w.World, usb, func(s *corev1.Secret) { s.Data[persistent.Location] = []byte("c:/usb") })
		if last := persistentvolumes.HealthOfClaims(w.Agent.Replica(), time.Now())[0].Backup.LastSuccess; !last.IsZero() {
			t.Errorf("the new location has no backup, but the last one is from %s", last)
		}

		w.ageByADay()
		w.expectAttempts(3)
		w.annotate("backup-schedule", "never")
		w.ageByADay()
		w.expectAttempts(3)
	})
}

func TestAFailedAutomaticBackupNamesTheWaysOutAndPausesRarely(t *testing.T) {
	runWithDisks(t, nil, func(w *volumeWorld) {
		w.addRepository()
		w.locked(func() { w.backupError = errors.New("the pause is too short") })
		w.ageByADay()
		w.Advance(50 * time.Minute)
		w.expectAttempts(1)
		w.expectBackup("BackupFailed")
		for _, wayOut := range []string{"troupe.sh/longest-pause", "troupe.sh/backup-schedule", `"never"`} {
			w.expectWhy(wayOut, "overdue")
		}
		w.locked(func() { w.backupError = nil })
		w.annotate("longest-pause", "10s")
		w.expectBackup("OK")
		if pause := w.expectAttempts(2).LongestPause.AsDuration(); pause != 10*time.Second {
			t.Errorf("the pause is limited to %s, want 10s", pause)
		}
	})
}

// A user who adds a repository with another cluster's backups is about to restore the newest of them.
func TestAnAttachedRepositoryGetsNoBackupOfAFreshVolume(t *testing.T) {
	runWithDisks(t, nil, func(w *volumeWorld) {
		w.ageByADay()
		attached := repository("default", "a:/backups")
		persistent.SetRepositoryStatus(attached, persistent.RepositoryStatus{Attached: time.Now()})
		key := api.KeyOf(w.Create(attached))
		w.ageByADay()
		w.expectAttempts(0)
		controltest.Update(w.World, key, func(s *corev1.Secret) {
			persistent.SetRepositoryStatus(s, persistent.RepositoryStatus{Attached: time.Now().Add(-36 * time.Hour)})
		})
		w.Advance(time.Second)
		w.expectAttempts(1)
	})
}

func TestABackupDelaysNoStandbyCopy(t *testing.T) {
	for name, start := range map[string]func(*volumeWorld){
		"scheduled": func(w *volumeWorld) { w.annotate("backup-schedule", "@every 1s") },
		"requested": func(w *volumeWorld) { w.submit(persistent.BackUp, "") },
	} {
		runWithDisks(t, map[string]string{"copySchedule": "@every 10s"}, func(w *volumeWorld) {
			w.addRepository()
			w.Advance(15 * time.Second)
			w.locked(func() { w.hung = true })
			start(w)
			w.Advance(2 * time.Minute)
			if age := time.Since(w.status().Copied); age > 11*time.Second {
				t.Errorf("during a %s backup, the standby copy is %s old", name, age)
			}
			w.expectAttempts(1) // the copies have not restarted it
			w.locked(func() { w.hung = false })
			w.Advance(2 * time.Second)
			if w.status().BackedUp.IsZero() {
				t.Errorf("the %s backup has not finished", name)
			}
		})
	}
}
