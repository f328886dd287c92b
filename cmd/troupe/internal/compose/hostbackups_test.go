package compose

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/hostpaths"
	"github.com/troupe-sh/troupe/internal/must"
)

func TestAnUpWithoutTheOverrideFileEndsNoBackupOfAHostPath(t *testing.T) {
	dir := t.TempDir()
	must.Succeed(t, os.WriteFile(filepath.Join(dir, "override.yaml"), nil, 0o644))
	record := persistent.NewHostPathRecord(&corev1.Namespace{}, persistent.HostPathName("shop", "files"), "a")
	up := func(schedule string, files ...string) {
		record = withEntry(record, &hostpaths.Entry{HostPath: persistent.HostPath{Base: dir, Path: ".", Files: files}, Schedule: schedule})
	}
	up("@hourly", "compose.yaml", "deleted.env", "override.yaml")
	up("", "compose.yaml")
	if got, want := persistent.HostPathOf(record).Files, []string{"compose.yaml", "override.yaml"}; !slices.Equal(got, want) {
		t.Errorf("the files are %q, want %q", got, want)
	}
	if got := record.Annotations[convert.BackupAnnotation]; got != "@hourly" {
		t.Errorf("the schedule is %q, want @hourly", got)
	}
}

func TestAnUpRemovesOnlyItsOwnNeverFromAHostPath(t *testing.T) {
	record := persistent.NewHostPathRecord(&corev1.Namespace{}, persistent.HostPathName("shop", "db"), "a")
	up := func(schedule, want string) {
		t.Helper()
		record = withEntry(record, &hostpaths.Entry{HostPath: persistent.HostPath{Base: "/srv/shop", Path: "db"}, Schedule: schedule})
		if got := record.Annotations[convert.BackupAnnotation]; got != want {
			t.Errorf("after an up with the schedule %q, the record has %q, want %q", schedule, got, want)
		}
	}
	up("never", "never")
	up("", "")
	record.Annotations[convert.BackupAnnotation] = "never"
	up("", "never")
	up("@hourly", "@hourly")
}

func TestAnUpOnAnotherNodeTakesOverOnlyTheMountsThatItStarts(t *testing.T) {
	whole := &convert.Plan{HostMounts: []convert.HostMount{{Service: "db", Source: "/srv/shop/db"}}}
	db := &hostpaths.Entry{HostPath: persistent.HostPath{Mounts: []string{"/srv/shop/db"}}}
	for service, want := range map[string]bool{"db": true, "web": false} {
		u := &up{plan: &convert.Plan{Services: []convert.Service{{Name: service}}}}
		if got := u.takesOver(db, whole); got != want {
			t.Errorf("up %s takes over the backups of db: %t, want %t", service, got, want)
		}
	}
}
