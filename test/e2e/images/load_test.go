//go:build integration

package images_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// "troupe image load" rejects each damaged archive with a message, and changes neither the image list nor running
// pods.
func TestInvalidImageArchives(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "troupe-test")
	checkOtherPods := e2e.StartCanary(t, h)
	before := h.Troupe("image", "ls")
	valid, err := os.ReadFile(lab.Image(t, "debian")) // the node has none of its layers yet
	if err != nil {
		t.Fatal(err)
	}
	noise := make([]byte, 1<<20)
	_, _ = rand.NewChaCha8([32]byte{7}).Read(noise)
	broken := append([]byte(nil), valid...)
	copy(broken[len(broken)/2:], noise[:4096])
	broken = bytes.ReplaceAll(broken, []byte("debian:latest"), []byte("troupe-test:1")) // a name that is in use
	for name, content := range map[string][]byte{
		"nothing": nil, "noise": noise, "text": []byte("FROM scratch\n"), "cut short": valid[:len(valid)/3], "bytes changed": broken,
		"zeros": make([]byte, 1<<20), "gzip of nothing": []byte("\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\xff\x03\x00\x00\x00\x00\x00\x00\x00\x00\x00"),
	} {
		file := filepath.Join(t.TempDir(), "image.tar")
		if err := os.WriteFile(file, content, 0o644); err != nil {
			t.Fatal(err)
		}
		if out, stderr, code := h.TryTroupe("", "image", "load", file); code == 0 || strings.TrimSpace(stderr) == "" {
			t.Errorf("%s was loaded: %s%s", name, out, stderr)
		}
	}
	if after := h.Troupe("image", "ls"); after != before {
		t.Errorf("images before:\n%safter:\n%s", before, after)
	}
	checkOtherPods(t)
	h.LoadImages("debian") // the rejected archives do not block a valid one
}

// TestImages loads, lists and removes images with the CLI. A loaded image is also registered for the whole
// cluster, which "ls --cluster" shows.
func TestImages(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t)
	// The archive has several tags, among them busybox:latest and busybox:1.28.
	if out := h.Troupe("image", "load", lab.Image(t, "busybox")); !strings.Contains(out, "docker.io/library/busybox:latest") {
		t.Errorf("load does not print the image's name: %s", out)
	}
	if out := h.Troupe("image", "ls"); !strings.Contains(out, "docker.io/library/busybox:1.28") {
		t.Errorf("the loaded image is not listed:\n%s", out)
	}
	h.Troupe("image", "rm", "busybox:1.28")
	if out := h.Troupe("image", "ls"); strings.Contains(out, "busybox:1.28") {
		t.Errorf("the removed image is still listed:\n%s", out)
	}
	h.Troupe("image", "rm", "busybox:latest", "--node", h.Name)
	lab.Eventually(t, e2e.Timeout, "the name is released with its last copy", func() error {
		if out := h.Troupe("image", "ls", "--cluster"); strings.Contains(out, "library/busybox:latest") {
			return errors.New(out)
		}
		return nil
	})
	h.LoadImages("busybox")
	if _, stderr, code := h.TryTroupe("", "image", "rm", "nosuch"); code != 1 || !strings.Contains(stderr, `image "nosuch": not found`) {
		t.Errorf("rm of an unknown image: exit code %d, want 1 and not found: %s", code, stderr)
	}

	// A pod whose image is missing says so, and runs once it is there.
	h.TroupeIn(e2e.PodManifest("p", "troupe-test", nil), "apply", "-f", "-")
	e2e.WaitPod(t, h, "p", "waits for its image", func(p *corev1.Pod) bool {
		s := p.Status.ContainerStatuses
		return len(s) == 1 && s[0].State.Waiting != nil && strings.Contains(s[0].State.Waiting.Reason, "Image")
	})
	h.LoadImages("troupe-test")
	e2e.WaitPod(t, h, "p", "runs", e2e.InPhase(corev1.PodRunning))
}
