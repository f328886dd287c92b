//go:build integration && long

package images_test

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/troupe-sh/troupe/sdk"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The first push fails after one of two layers. That layer must survive containerd's garbage collection, so that
// the second push sends only the other.
func TestAnInterruptedPushResumes(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t)
	client, err := sdk.Dial(h.Socket)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	var layers []string
	for _, file := range []string{"first", "second"} {
		var layer strings.Builder
		if err := tar.NewWriter(&layer).WriteHeader(&tar.Header{Name: file}); err != nil {
			t.Fatal(err)
		}
		layers = append(layers, layer.String())
	}
	config, err := json.Marshal(ocispec.Image{RootFS: ocispec.RootFS{DiffIDs: []digest.Digest{digest.FromString(layers[0]), digest.FromString(layers[1])}}})
	if err != nil {
		t.Fatal(err)
	}
	// waitCtrOutput waits until the output of ctr contains text, or lacks it if want is false.
	waitCtrOutput := func(want bool, text string, args ...string) {
		lab.Eventually(t, e2e.Timeout, strings.Join(args, " "), func() error {
			if out := h.Ctr(args...); strings.Contains(out, text) != want {
				return errors.New(out)
			}
			return nil
		})
	}
	interrupt := errors.New("interrupted")
	var missing []int
	var lease string
	upload := sdk.ImageUpload{
		Names: []string{"web:1"}, Config: config, Missing: func(indexes []int) { missing = indexes },
		WriteLayer: func(i int, w io.Writer) error {
			if i == 1 && lease == "" {
				waitCtrOutput(true, digest.FromString(layers[0]).String(), "content", "ls", "-q")
				lease = strings.TrimSpace(h.Ctr("leases", "ls", "-q"))
				return interrupt
			}
			_, err := io.WriteString(w, layers[i])
			return err
		},
	}
	if _, err := client.PushImage(t.Context(), upload); !errors.Is(err, interrupt) {
		t.Fatal(err)
	}
	waitCtrOutput(false, lease, "leases", "ls", "-q")
	h.Ctr("leases", "create", "--id", "collect")
	h.Ctr("leases", "delete", "--sync", "collect") // containerd deletes the blobs that nothing holds
	if _, err := client.PushImage(t.Context(), upload); err != nil || !slices.Equal(missing, []int{1}) {
		t.Errorf("the second push sent the layers %v: %v", missing, err)
	}
}

// Images that are pushed to the cluster exist in no registry, so the other servers must have copies when the first
// one hangs. This includes an image that an earlier release had only imported into containerd.
func TestClusterImagesSurviveTheFirstNode(t *testing.T) {
	t.Parallel()
	c := e2e.NewCluster(t)
	c.Containerd = nil
	c.Start(1, 0) // one server (m1) and no workers
	first := c.Hosts[0]
	// versionArchive takes a tag and a version, and adds one random layer to busybox. startVersionPod runs an image on
	// the second host that it is given, and expectVersion checks which version ran (push_test.go).
	first.Ctr("images", "import", versionArchive(t, "old:1", "1", runtime.GOARCH)) // as an earlier release left it
	first.Kill()
	first.Up()
	lab.Eventually(t, e2e.Timeout, "the image becomes a cluster image", func() error {
		if out := first.Troupe("image", "ls", "--cluster"); !strings.Contains(out, "library/old:1") {
			return errors.New(out)
		}
		return nil
	})
	for _, name := range []string{"m2", "m3"} {
		h := c.Host(name)
		c.Invite(h, "server")
		h.Up()
		c.Hosts = append(c.Hosts, h)
	}
	second, third := c.Hosts[1], c.Hosts[2]
	waitListed(t, second, "library/old:1", true) // until m2 has a copy
	first.Troupe("image", "push", versionArchive(t, "new:1", "2", runtime.GOARCH))
	first.Freeze()
	defer first.Thaw()
	lab.Eventually(t, e2e.Timeout, "the other servers elect a leader", func() error {
		if _, stderr, code := second.TryTroupe("", "annotate", "namespace", "default", "--overwrite", "test=1", "--request-timeout=5s"); code != 0 {
			return errors.New(stderr)
		}
		return nil
	})
	for _, h := range []*lab.Host{second, third} {
		startVersionPod(second, h, "old", "old:1", "Always")
		startVersionPod(second, h, "new", "new:1", "Always")
		expectVersion(t, second, "old", "1")
		expectVersion(t, second, "new", "2")
	}
	// A push works without the first server too. The cluster already has the busybox layer.
	contains(t, second.Troupe("image", "push", versionArchive(t, "new:1", "3", runtime.GOARCH)), "1 of 2 layers sent")
}
