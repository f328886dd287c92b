//go:build integration

package service

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/hostfs"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
	"github.com/troupe-sh/troupe/runtime/host"
)

// Each disk is in a namespace of its own. The first backup starts the others from within its slot.
func TestANodeRunsOneAutomaticBackupAtATime(t *testing.T) {
	store := disk.Open(treetest.Dir(t), "", slog.Default())
	for _, id := range []string{"first", "second", "requested"} {
		_, err := store.Make(disk.Record{ID: id, Claim: id + "/data", Size: 16 << 20, Thin: true})
		must.Succeed(t, err)
	}
	canceled, cancel := context.WithCancel(t.Context()) // a backup that has to wait fails
	cancel()
	s := New(Config{Store: store, RunDir: t.TempDir()})
	var current string
	var started []string
	backUp := func(id string) {
		current = id
		_, _ = s.BackUpDisk(canceled, &messages.BackUpDisk{Disk: id, To: &messages.Repository{Root: &messages.RepositoryRoot{Automatic: id != "requested"}}})
	}
	s.config.Program = func() (string, error) { // called while the backup holds its slot
		if started = append(started, current); current == "first" {
			backUp("second")
			backUp("requested")
		}
		return "", errors.New("no program")
	}
	backUp("first")
	backUp("second")
	if want := []string{"first", "requested", "second"}; !slices.Equal(started, want) {
		t.Errorf("the backups started in the order %v, want %v", started, want)
	}
}

// The upload announces a size that would leave the disk close to pressure. Its body is empty.
func TestAnAutomaticBackupStopsWellBeforeDiskPressure(t *testing.T) {
	dir := t.TempDir()
	for automatic, want := range map[bool]int{true: http.StatusInsufficientStorage, false: http.StatusCreated} {
		free, total, err := hostfs.Space(dir)
		must.Succeed(t, err)
		upload := httptest.NewRequest(http.MethodPut, "/pack", strings.NewReader(""))
		upload.ContentLength = free - host.StorageLow(total)
		response := httptest.NewRecorder()
		must.Get(webdavHandler(dir, &messages.RepositoryRoot{Automatic: automatic}, "", order.BackUp))(t).ServeHTTP(response, upload)
		if response.Code != want {
			t.Errorf("automatic: %t: status %d, want %d", automatic, response.Code, want)
		}
	}
}
