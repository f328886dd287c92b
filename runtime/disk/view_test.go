//go:build integration

package disk

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

func TestViewOutlastsJobsButNotRemoval(t *testing.T) {
	s := Open(treetest.Dir(t), cgroupParent, slog.Default())
	_, err := s.Make(Record{ID: "a", Size: minSize, Thin: true})
	must(t, err)
	err = s.View(t.Context(), "a", func(ctx context.Context, dir string) error {
		must(t, s.Work(ctx, "a", Read, func(_ context.Context, w *Work) error { return os.WriteFile(filepath.Join(w.Path, "file"), nil, 0o600) }))
		_, err := os.Stat(filepath.Join(dir, "file"))
		must(t, err, ctx.Err(), s.Remove(Record{ID: "a"}))
		return ctx.Err()
	})
	if !errors.Is(err, errRemoved) {
		t.Errorf("after the disk's removal: %v", err)
	}
}
