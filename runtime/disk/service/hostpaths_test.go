package service

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk"
)

func TestAHostPathsBackupHasNeitherTheRepositoryNorTheAgentsData(t *testing.T) {
	host := t.TempDir()
	l := newLocation(t, "node:"+filepath.Join(host, "old/backups"))
	l.config.Store = disk.Open(disk.Dir(filepath.Join(host, "old/agent")), "none", l.config.Log)
	repository, _, err := persistent.RepositoryOf(l.secret, "shop/_shop.all")
	must.Succeed(t, err)
	backUp := func(h *messages.HostPath) (*messages.Transfer, error) {
		return l.BackUpDisk(t.Context(), &messages.BackUpDisk{HostPath: h, To: repository, LongestPause: durationpb.New(time.Minute)})
	}
	old, fresh := &messages.HostPath{Claim: "shop/_shop.all", Base: host, Path: "old"}, &messages.HostPath{Claim: "shop/_shop.all", Base: host, Path: "new"}
	if _, err := backUp(fresh); status.Code(err) != codes.NotFound {
		t.Errorf("the backup of a missing directory returns %v, want NotFound", err)
	}
	must.Succeed(t, errors.Join(os.MkdirAll(filepath.Join(host, "old/db"), 0o755), os.WriteFile(filepath.Join(host, "old/db/table"), []byte("orders"), 0o644)))
	saved := must.Get(backUp(old))(t)

	_, err = l.RestoreDisk(t.Context(), &messages.RestoreDisk{HostPath: old, From: repository, Backup: saved.Backup})
	expectError(t, "a restore that would rename them", err, "cannot be replaced")
	inspect := func() *messages.HostPathInspected {
		return must.Get(l.InspectHostPath(t.Context(), &messages.InspectHostPath{HostPath: fresh, Measure: true}))(t)
	}
	if found := inspect(); !found.Missing {
		t.Errorf("before the restore, the node reports %v", found)
	}
	must.Get(l.RestoreDisk(t.Context(), &messages.RestoreDisk{HostPath: fresh, From: repository, Backup: saved.Backup}))(t)
	if got, want := must.Get(filepath.Glob(filepath.Join(host, "new/*")))(t), []string{filepath.Join(host, "new/db")}; !slices.Equal(got, want) {
		t.Errorf("the restored directory has %q, want %q", got, want)
	}
	if found := inspect(); found.Missing || found.Empty || found.Bytes != int64(len("orders")) {
		t.Errorf("after the restore, the node reports %v", found)
	}
}

func TestAnEmptyHostPathExpiresNoBackupWithFiles(t *testing.T) {
	host := t.TempDir()
	l := newLocation(t, "node:"+t.TempDir())
	l.config.Store = disk.Open(disk.Dir(t.TempDir()), "none", l.config.Log)
	repository, _, err := persistent.RepositoryOf(l.secret, "shop/_shop.db")
	must.Succeed(t, err)
	backUp := func() string {
		return must.Get(l.BackUpDisk(t.Context(), &messages.BackUpDisk{
			HostPath: &messages.HostPath{Claim: "shop/_shop.db", Base: host, Path: "."},
			To:       repository, Scheduled: true, Keep: 1, LongestPause: durationpb.New(time.Minute),
		}))(t).Backup
	}
	table := filepath.Join(host, "table")
	must.Succeed(t, os.WriteFile(table, []byte("orders"), 0o644))
	withFiles := backUp()
	must.Succeed(t, os.Remove(table))
	backUp()
	want := []string{withFiles, backUp()}
	var got []string
	for _, b := range must.Get(l.ListBackups(t.Context(), repository))(t).Backups {
		got = append(got, b.Id)
	}
	if !slices.Equal(got, want) {
		t.Errorf("the backups are %q, want %q", got, want)
	}
}
