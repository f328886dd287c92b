package volume

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/persistent"
)

func TestClusterBackupSelectsVolumesAndRepositories(t *testing.T) {
	elsewhere := persistent.Status{BackedUp: time.Now(), Backups: []persistent.BackupRecord{{Repository: "usb"}}}
	for name, c := range map[string]struct {
		status      persistent.Status
		annotations map[string]string
		allVolumes  bool
		leftOut     bool
		repository  string
	}{
		"no backups":                 {leftOut: true},
		"no backups, but all wanted": {allVolumes: true},
		"a schedule in its class":    {status: persistent.Status{Parameters: map[string]string{"backupSchedule": "@daily"}}},
		"only a manual backup":       {status: elsewhere, repository: "usb"},
		"an earlier one in default":  {status: persistent.Status{Backups: []persistent.BackupRecord{{Repository: "usb"}, {Repository: "default"}}}},
		"also a schedule":            {status: elsewhere, annotations: map[string]string{"troupe.sh/backup-schedule": "@daily"}},
		"also its own repository":    {status: elsewhere, annotations: map[string]string{persistent.BackupToAnnotation: "offsite"}},
	} {
		pvc := &corev1.PersistentVolumeClaim{Status: corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimBound}}
		pvc.Annotations = c.annotations
		plan := planVolume(pvc, persistent.With(&corev1.PersistentVolume{ObjectMeta: persistent.Meta("pv")}, c.status), c.allVolumes)
		if (plan.leftOut != "") != c.leftOut || plan.repository != c.repository {
			t.Errorf("%s: got %+v, want left out: %t, repository %q", name, plan, c.leftOut, c.repository)
		}
	}
}
