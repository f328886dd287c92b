package datadir

import (
	"errors"
	"io"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/must"
)

func TestAnExpiredCAIsReportedUntilItIsRenewed(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	for _, test := range []struct {
		name, dir string
		refused   bool
	}{
		{"a server", PKIDir, true},
		{"a single node", SingleNodeDir, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &settings.Settings{}
				s.DataDir, s.RunDir = t.TempDir(), t.TempDir()
				if err := RenewCA(s, log, io.Discard); err == nil || !strings.Contains(err.Error(), "has no CA key") {
					t.Errorf("without a CA: got %v, want a refusal", err)
				}
				sealer := must.Get(seal.Load(filepath.Join(s.DataDir, SealKey)))(t)
				store := must.Get(pki.Open(filepath.Join(s.DataDir, test.dir), nil))(t)
				must.Get(store.Found(sealer, pki.Cluster{Name: "test", Domain: "cluster.local"}, "n1"))(t)
				time.Sleep(time.Until(store.CA().NotAfter) + time.Hour)

				if check := Check(s.Dirs()); check.Refused != test.refused || !strings.Contains(check.Remedy, "troupe ca renew --data-dir") {
					t.Errorf("got %+v, want the command and Refused: %t", check, test.refused)
				}
				if err := Prepare(s, log); errors.Is(err, pki.ErrExpired) != test.refused {
					t.Errorf("a start: got %v, want refused: %t", err, test.refused)
				}
				for _, want := range []string{"is renewed until", "nothing was changed"} {
					var out strings.Builder
					if err := RenewCA(s, log, &out); err != nil || !strings.Contains(out.String(), want) {
						t.Fatalf("got %q, %v; want %q", &out, err, want)
					}
				}
				if check := Check(s.Dirs()); check.Remedy != "" {
					t.Errorf("after the renewal: got %+v, want no problem", check)
				}
			})
		})
	}
}
