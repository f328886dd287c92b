package noderuntime

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/settings"
)

// TestAContainerdThatNeverAnsweredIsNotRemembered: the next start without --containerd
// would use it, and a purge would wait for it.
func TestAContainerdThatNeverAnsweredIsNotRemembered(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	r := &Runtime{settings: &settings.Settings{Config: config.Config{
		DataDir: filepath.Join(dir, "data"), RunDir: filepath.Join(dir, "run"), Containerd: filepath.Join(dir, "none.sock"),
	}}}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := r.findContainerd(ctx); err == nil || !strings.Contains(err.Error(), "--containerd") {
		t.Errorf("the error is %v", err)
	}
	if _, known, err := r.settings.Dirs().Read(); err != nil || known {
		t.Errorf("it is remembered: %t, %v", known, err)
	}
}
