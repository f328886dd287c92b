//go:build integration && long

package upgrade_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The earliest version lists pushed images in an annotation of kube-system. Once all nodes are upgraded, they
// become ClusterImage objects, and the annotation stays as a copy, so that a downgrade works. install switches a
// node's version.
func TestTheImageCatalogMigrates(t *testing.T) {
	t.Parallel()
	c := e2e.NewCluster(t)
	c.Settings = lab.SlowFailureDetection
	c.Containerd = nil // a shared one would have the layers already
	for i, role := range []string{"", "node"} {
		h := c.Host(fmt.Sprint("m", i+1))
		h.Options.Programs = earliest(t)
		if role != "" {
			c.Invite(h, role)
		}
		h.Up()
		c.Hosts = append(c.Hosts, h)
	}
	server, worker, busybox := c.Hosts[0], c.Hosts[1], lab.ImageOf(t, "busybox")
	// push pushes that many tags of a repository, and runs the first on the worker node.
	push := func(repository string, tags int) {
		t.Helper()
		file, images := filepath.Join(t.TempDir(), "image.tar"), map[name.Tag]v1.Image{}
		for i := range tags {
			tag, err := name.NewTag(fmt.Sprint(repository, ":", i))
			if err != nil {
				t.Fatal(err)
			}
			images[tag] = busybox
		}
		if err := tarball.MultiWriteToFile(file, images); err != nil {
			t.Fatal(err)
		}
		server.Troupe("image", "push", file)
		server.Troupe("run", repository, "--image", repository+":0", "--image-pull-policy", "Never", "--restart", "Never",
			"--overrides", `{"spec": {"nodeName": "`+worker.Name+`"}}`, "--command", "--", "true")
		e2e.WaitPod(t, server, repository, "succeeds", e2e.InPhase(corev1.PodSucceeded))
	}
	// waitCatalog waits for that many ClusterImages, and that many entries in the annotation.
	waitCatalog := func(objects, annotated int) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, fmt.Sprintf("%d objects, and %d images in the annotation", objects, annotated), func() error {
			list, _, _ := server.TryTroupe("", "get", "--raw", "/apis/troupe.sh/v1/clusterimages")
			holder, _, _ := server.TryTroupe("", "get", "--raw", "/api/v1/namespaces/kube-system")
			// Each image's entry has one field manifestSize, and an annotation that is only a copy has the field
			// copyOf.
			o, a, copied := strings.Count(list, "manifestSize"), strings.Count(holder, "manifestSize"), strings.Contains(holder, "copyOf")
			if o != objects || a != annotated || copied != (objects > 0) {
				return fmt.Errorf("%d and %d; the annotation is a copy: %t", o, a, copied)
			}
			return nil
		})
	}
	push("old", 1)
	snapshot := filepath.Join(t.TempDir(), "old.snapshot")
	server.Troupe("snapshot", "save", snapshot)
	install(server, current)
	push("mixed", 1)
	waitCatalog(0, 2)
	install(worker, current)
	waitCatalog(2, 2)
	push("upgraded", 1)
	waitCatalog(3, 3)

	install(worker, earliest(t))
	install(server, earliest(t))
	push("downgraded", 1)
	// Two images remain, old and downgraded. The next upgrade must take these changes over from the annotation.
	server.Troupe("image", "rm", "mixed:0", "upgraded:0")
	install(server, current)
	install(worker, current)
	waitCatalog(2, 2)

	// The annotation holds at most 500 images. The copy is emptied when the catalog outgrows that.
	push("many", 500)
	waitCatalog(502, 0)
	push("beyond", 1)
	if out := server.Troupe("history", "clusterimages"); !strings.Contains(out, "beyond-0-") {
		t.Errorf("the history lacks the last push:\n%s", out)
	}

	server.Troupe("snapshot", "restore", snapshot)
	waitCatalog(1, 1) // the snapshot has only the image old
	if out := worker.Troupe("image", "ls"); !strings.Contains(out, "beyond:0") {
		t.Errorf("the restore deleted a copy:\n%s", out)
	}
}
