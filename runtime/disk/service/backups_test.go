//go:build integration

package service

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

// A node has three slots, and the last free one goes only to a namespace that holds none. Each restore requests the
// remaining ones from within its slot, so they overlap without goroutines. PVCs are written as NAMESPACE/NAME.
func TestOneNamespaceCannotOccupyAllRestoreSlots(t *testing.T) {
	store := disk.Open(treetest.Dir(t), "", slog.Default())
	pvcs := []string{"a/1", "a/2", "a/3", "b/1", "c/1"}
	for i, pvc := range pvcs {
		_, err := store.Make(disk.Record{ID: strconv.Itoa(i), Claim: pvc, Size: 16 << 20, Thin: true})
		must.Succeed(t, err)
	}
	canceled, cancel := context.WithCancel(t.Context()) // a restore that has to wait fails
	cancel()
	s := New(Config{Store: store, RunDir: t.TempDir()})
	var running []string
	requested := 0
	requestRest := func() {
		for requested < len(pvcs) {
			requested++
			_, _ = s.RestoreDisk(canceled, &messages.RestoreDisk{Disk: strconv.Itoa(requested - 1)})
		}
	}
	s.config.Program = func() (string, error) { // called while the restore holds its slot
		running = append(running, pvcs[requested-1])
		requestRest()
		return "", errors.New("no program")
	}
	requestRest()
	if want := []string{"a/1", "a/2", "b/1"}; !slices.Equal(running, want) {
		t.Errorf("concurrent restores: %v, want %v", running, want)
	}
	if n := s.slots.Total(); n != 0 {
		t.Errorf("%d slots were not released", n)
	}
}
