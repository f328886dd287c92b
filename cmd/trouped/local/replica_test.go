package local

import (
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/api"
)

func TestAJournalWithoutItsKeyIsNotOpened(t *testing.T) {
	dir := t.TempDir()
	open := func() error {
		o := &Settings{
			Config: config.Config{Name: "here", DataDir: dir}, Pods: netip.MustParsePrefix("10.244.0.0/16"),
			Services: api.ServiceRange{Prefix: netip.MustParsePrefix("10.96.0.0/20")},
		}
		p := &process{settings: o, log: slog.New(slog.DiscardHandler)}
		if err := prepareDataDir(o, p.log); err != nil {
			return err
		}
		if err := p.openReplica(t.Context()); err != nil {
			return err
		}
		return p.raft.Close()
	}
	for range 2 { // the first makes key and journal
		if err := open(); err != nil {
			t.Fatal(err)
		}
	}
	key := filepath.Join(dir, "seal.key")
	if err := os.Remove(key); err != nil {
		t.Fatal(err)
	}
	if err := open(); err == nil || !strings.Contains(err.Error(), key+" is missing") {
		t.Errorf("without its key: %v", err)
	}
	if _, err := os.Stat(key); err == nil {
		t.Error("another key was made")
	}
}
