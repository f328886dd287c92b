package local

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/agent/config"
)

// TestAContainerdThatNeverAnsweredIsNotRemembered: the next start without --containerd
// would go on with it, and a purge would wait for it.
func TestAContainerdThatNeverAnsweredIsNotRemembered(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	p := &process{settings: &Settings{Config: config.Config{
		DataDir: filepath.Join(dir, "data"), RunDir: filepath.Join(dir, "run"), Containerd: filepath.Join(dir, "none.sock"),
	}}}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := p.findContainerd(ctx); err == nil || !strings.Contains(err.Error(), "--containerd") {
		t.Errorf("the error is %v", err)
	}
	if _, known, err := p.settings.Dirs().Read(); err != nil || known {
		t.Errorf("it is remembered: %t, %v", known, err)
	}
}
