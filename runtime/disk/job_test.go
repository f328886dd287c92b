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

func TestABackupAndACopyRunConcurrently(t *testing.T) {
	s := Open(treetest.Dir(t), cgroupParent, slog.Default())
	_, err := s.Make(Record{ID: "a", Size: minSize, Thin: true})
	must.Succeed(t, err)
	write := func(_ context.Context, w *Work) error { return os.WriteFile(filepath.Join(w.Path, "file"), nil, 0o600) }
	for _, order := range [][2]Access{{BackUp, Read}, {Read, BackUp}} {
		must.Succeed(t, s.Work(t.Context(), "a", order[0], func(ctx context.Context, w *Work) error {
			must.Succeed(t, s.Work(ctx, "a", order[1], write))
			_, err := os.Stat(filepath.Join(w.Path, "file")) // the disk is still mounted
			return errors.Join(err, ctx.Err())
		}))
	}
	removed := make(chan error)
	err = s.Work(t.Context(), "a", BackUp, func(ctx context.Context, _ *Work) error {
		go func() { removed <- s.Remove(Record{ID: "a"}) }()
		<-ctx.Done()
		return ctx.Err()
	})
	if !errors.Is(err, ErrInterrupted) {
		t.Errorf("after the disk's removal: %v; want ErrInterrupted", err)
	}
	must.Succeed(t, <-removed)
}
