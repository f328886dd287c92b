//go:build integration

package backup

import (
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

func TestProgressIsReportedOnlyOnRequest(t *testing.T) {
	s := newFixture(t, order.Order{Path: t.TempDir(), URL: serveDir(t, t.TempDir())})
	must.Succeed(t, os.WriteFile(filepath.Join(s.Path, "file"), []byte("data"), 0o600))
	written, err := s.backUp()
	must.Succeed(t, err)
	for _, requested := range []bool{true, false} {
		o := order.Order{
			Verb: order.Restore, Key: s.Key, URL: s.URL, Private: t.TempDir(),
			Path: treetest.Dir(t), Backup: written.Backups[0].ID, ReportProgress: requested,
		}
		in, agent := io.Pipe()
		go func() { _ = json.NewEncoder(agent).Encode(o) }()
		var out strings.Builder
		must.Succeed(t, Serve(t.Context(), in, &out), agent.Close())
		var first order.Report
		must.Succeed(t, json.NewDecoder(strings.NewReader(out.String())).Decode(&first))
		if first.Progress != requested || first.Error != "" {
			t.Errorf("progress requested: %t, but the reports are %s", requested, out.String())
		}
		if want := (order.Position{Done: 4, Total: 4}); requested && first.Position != want {
			t.Errorf("the position is %+v, want %+v", first.Position, want)
		}
	}
}
