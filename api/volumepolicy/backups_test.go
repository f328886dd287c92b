package volumepolicy_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
)

// repositories takes names from the oldest to the newest. The suffix ":ro" makes a repository read-only.
func repositories(names string) (all []*corev1.Secret) {
	for i, name := range strings.Fields(names) {
		name, readOnly := strings.CutSuffix(name, ":ro")
		s := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: persistent.RepositoryPrefix + name, CreationTimestamp: metav1.Unix(int64(i), 0)}}
		persistent.SetRepositoryStatus(s, persistent.RepositoryStatus{ReadOnly: readOnly})
		all = append(all, s)
	}
	return all
}

func TestDefaultRepositoryIsWritableAndNotReserved(t *testing.T) {
	for _, c := range []struct{ all, forSnapshots, want string }{
		{"", "", ""},
		{"usb offsite", "", "usb"},
		{"usb default", "", "default"},
		{"default:ro usb", "", "usb"},
		{"default:ro", "", ""},
		{"state usb", "state", "usb"},
		{"state", "state", ""},
		{"default", "default", "default"},
	} {
		if got := volumepolicy.DefaultRepository(repositories(c.all), c.forSnapshots); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestBackupPolicyOfAPVC(t *testing.T) {
	const schedule, usual = "troupe.sh/backup-schedule", 20 * time.Second
	type settings = map[string]string
	lookup := persistent.RepositoriesIn(repositories("usb old:ro"))
	for name, c := range map[string]struct {
		class, annotations      settings
		ephemeral, noRepository bool

		mode       volumepolicy.BackupMode
		repository string
		pause      time.Duration
	}{
		"nothing is set":          {mode: volumepolicy.BackupsAutomatic, repository: "usb", pause: 3 * time.Second},
		"no repository":           {noRepository: true, mode: volumepolicy.BackupsWithoutRepository, repository: "default", pause: usual},
		"never in the class":      {class: settings{"backupSchedule": "never"}, mode: volumepolicy.BackupsNever, repository: "usb", pause: usual},
		"never on the PVC":        {class: settings{"backupSchedule": "@daily"}, annotations: settings{schedule: "never"}, mode: volumepolicy.BackupsNever, repository: "usb", pause: usual},
		"a schedule over never":   {class: settings{"backupSchedule": "never"}, annotations: settings{schedule: "@daily"}, mode: volumepolicy.BackupsScheduled, repository: "usb", pause: usual},
		"a longer pause":          {annotations: settings{"troupe.sh/longest-pause": "9s"}, mode: volumepolicy.BackupsAutomatic, repository: "usb", pause: 9 * time.Second},
		"a missing repository":    {class: settings{"backupTo": "typo"}, mode: volumepolicy.BackupsAutomatic, repository: "typo", pause: 3 * time.Second},
		"a read-only repository":  {class: settings{"backupTo": "old"}, mode: volumepolicy.BackupsReadOnly, repository: "old", pause: usual},
		"ephemeral":               {ephemeral: true, mode: volumepolicy.BackupsEphemeral, repository: "usb", pause: usual},
		"ephemeral and scheduled": {ephemeral: true, annotations: settings{schedule: "@daily"}, mode: volumepolicy.BackupsScheduled, repository: "usb", pause: usual},
	} {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Annotations: c.annotations}}
		if c.ephemeral {
			claim.OwnerReferences = []metav1.OwnerReference{{Kind: "Pod", Controller: new(true)}}
		}
		status := persistent.Status{Parameters: c.class, DefaultRepository: "usb"}
		if c.noRepository {
			status.DefaultRepository = ""
		}
		p := volumepolicy.BackupsOf(claim, status, lookup)
		if p.Mode != c.mode || p.Repository != c.repository || p.Pause != c.pause {
			t.Errorf("%s: got %+v, want mode %d, repository %s and a pause of %s", name, p, c.mode, c.repository, c.pause)
		}
		if (p.Schedule == nil) == (p.Exemption() == "") {
			t.Errorf("%s: want either a schedule or an exemption, got %v and %q", name, p.Schedule, p.Exemption())
		}
	}
}

func TestAutomaticBackupsAreDailyAndSpreadOverTheDay(t *testing.T) {
	now := time.Date(2027, 1, 9, 12, 0, 0, 0, time.UTC)
	perHour := make([]int, 24)
	for i := range 480 {
		schedule := volumepolicy.Options{}.Backups(fmt.Sprint("shop/data-db-", i), "usb", persistent.RepositoriesIn(nil)).Schedule
		first := schedule.Next(now)
		if !first.After(now) || first.Sub(now) > 24*time.Hour || schedule.Next(first).Sub(first) != 24*time.Hour {
			t.Fatalf("after %s, backups are due at %s and %s", now, first, schedule.Next(first))
		}
		perHour[first.Hour()]++
	}
	if slices.Min(perHour) < 5 || slices.Max(perHour) > 40 {
		t.Errorf("backups per hour: %v, want about 20 in each", perHour)
	}
}
