package local

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/snapshots"
	"github.com/troupe-sh/troupe/internal/place"
)

func TestARefusalNamesTheNewestIntactSnapshot(t *testing.T) {
	dirs := place.Dirs{Data: filepath.Join(t.TempDir(), "my data"), Run: t.TempDir()}
	if err := errors.Join(os.CopyFS(dirs.Data, os.DirFS(before)), os.Chmod(filepath.Join(dirs.Data, sealKey), 0o600)); err != nil {
		t.Fatal(err)
	}
	d, err := readDataDir(dirs, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	j, err := raftlog.Open(d.journalOptions())
	if err != nil {
		t.Fatal(err)
	}
	store := snapshots.Store{Dir: snapshots.Dir(dirs.Data), Keep: 3, CheckSpace: func() error { return nil }, Save: func(_ context.Context, w io.Writer) error {
		_, err := j.SaveSnapshot(w)
		return err
	}}
	var files [3]string
	for i, date := range []int64{1e6, 1, 2} { // the first is from a clock that was ahead
		if files[i], err = store.Take(t.Context(), time.Unix(date, 0)); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(j.Close(), os.Truncate(files[2], 500), os.RemoveAll(d.path(journalName))); err != nil {
		t.Fatal(err)
	}

	check := CheckDataDir(dirs)
	if want := "troupe snapshot restore '" + files[1] + "' --data-dir '" + dirs.Data + "'"; !check.Refused || !strings.Contains(check.Remedy, want) {
		t.Errorf("got %+v, want a refusal with %q", check, want)
	}
	if _, err := os.Stat(d.path(journalName)); err == nil {
		t.Error("the check created a journal")
	}
}
