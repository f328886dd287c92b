//go:build integration

package disk

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

// View keeps a volume's disk mounted for a reader. A job (Work) that runs meanwhile must neither cancel it nor unmount
// the disk. Removing the disk cancels it.
func TestViewOutlastsJobsButNotRemoval(t *testing.T) {
	s := Open(treetest.Dir(t), cgroupParent, slog.Default())
	_, err := s.Make(Record{ID: "a", Size: minSize, Thin: true})
	must.Succeed(t, err)
	err = s.View(t.Context(), "a", func(ctx context.Context, dir string) error {
		must.Succeed(t, s.Work(ctx, "a", Read, func(_ context.Context, w *Work) error { return os.WriteFile(filepath.Join(w.Path, "file"), nil, 0o600) }))
		_, err := os.Stat(filepath.Join(dir, "file"))
		must.Succeed(t, err, ctx.Err(), s.Remove(Record{ID: "a"}))
		return ctx.Err()
	})
	if !errors.Is(err, errRemoved) {
		t.Errorf("after the disk's removal: %v; want errRemoved", err)
	}
}

// Walking a disk's files takes memory, so only two walks run per disk. nest holds one open for each ID.
func TestWalksOfOneDiskTakeTurns(t *testing.T) {
	s := Open(treetest.Dir(t), cgroupParent, slog.Default())
	for _, id := range []string{"a", "b"} {
		_, err := s.Make(Record{ID: id, Size: minSize, Thin: true})
		must.Succeed(t, err)
	}
	canceled, cancel := context.WithCancel(t.Context()) // a call that has to wait fails
	cancel()
	var nest func(ids ...string) error
	nest = func(ids ...string) error {
		if len(ids) == 0 {
			return nil
		}
		return s.ViewInTurn(canceled, ids[0], func(context.Context, string) error { return nest(ids[1:]...) })
	}
	if err := nest("a", "a", "a"); !errors.Is(err, context.Canceled) {
		t.Errorf("the third walk did not wait: %v", err)
	}
	must.Succeed(t, nest("a", "a", "b", "b"))
}
