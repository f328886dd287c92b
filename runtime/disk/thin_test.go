//go:build integration

package disk

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

// A thin disk can be larger than its host's file system, which has 256 MiB here. Once that is nearly full, the agent
// neither creates thin disks nor writes to them (Fill), but still reads them, as for a backup or a move.
func TestThinDisksLeaveTheHostsReserve(t *testing.T) {
	s := Open(treetest.Dir(t), "", slog.Default())
	thin, err := s.Make(Record{ID: "thin", Size: 1 << 30, Thin: true})
	must.Succeed(t, err)
	defer func() { must.Succeed(t, s.Remove(thin)) }()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	nothing := func(context.Context, *Work) error { return nil }

	errs := map[string]error{}
	errs["a running Fill"] = s.Work(ctx, thin.ID, Fill, func(ctx context.Context, _ *Work) error {
		free, spare, err := s.freeSpace()
		must.Succeed(t, err, os.WriteFile(filepath.Join(s.dir, "filler"), make([]byte, free-spare), 0o600))
		<-ctx.Done()
		return ctx.Err()
	})
	errs["a new Fill"] = s.Work(ctx, thin.ID, Fill, nothing)
	_, errs["a new disk"] = s.Make(Record{ID: "second", Size: 1 << 30, Thin: true})
	for name, err := range errs {
		if !errors.Is(err, tree.ErrNoRoom) {
			t.Errorf("%s: got %v, want ErrNoRoom", name, err)
		}
	}
	if _, err := s.Make(Record{ID: "reserved", Size: 1 << 30}); !errors.Is(err, tree.ErrNoRoom) || strings.Contains(err.Error(), "troupe.sh/thin") {
		t.Errorf("got %v, want ErrNoRoom without the advice to use a thin volume", err)
	}
	must.Succeed(t, s.Work(ctx, thin.ID, Read, nothing))
}
