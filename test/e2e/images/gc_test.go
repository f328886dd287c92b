//go:build integration

package images_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

func TestUnusedImagesAreCollectedOnAFullDisk(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	config := filepath.Join(dir, "config.yaml")
	configure := func(text string) {
		if err := os.WriteFile(config, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	// Collection starts when disk usage exceeds highPercent, so this turns it off. SIGHUP reloads the file.
	configure("imageGC: {highPercent: 100}\n")
	h := e2e.StartWith(t, lab.Options{Containerd: lab.StartContainerd(t), Flags: []string{"--config", config}}, "troupe-test")
	h.TroupeIn(e2e.PodManifest("user", "troupe-test:latest", nil), "apply", "-f", "-")
	e2e.WaitPod(t, h, "user", "runs", e2e.IsReady)
	// The disk now counts as full, so every eligible image is collected.
	configure("imageGC: {highPercent: 1, lowPercent: 0, minAge: 1s}\n")
	if err := unix.Kill(h.PID(), unix.SIGHUP); err != nil {
		t.Fatal(err)
	}
	h.LoadImages("busybox")
	lab.Eventually(t, e2e.Timeout, "the unused image is gone", func() error {
		h.LoadImages("redis") // each new image triggers a collection
		if out := h.Troupe("image", "ls"); strings.Contains(out, "library/busybox:latest") {
			return fmt.Errorf("there are\n%s", out)
		}
		return nil
	})
	if out := h.Troupe("image", "ls"); !strings.Contains(out, "troupe-test") {
		t.Errorf("the image in use is gone:\n%s", out)
	}
}
