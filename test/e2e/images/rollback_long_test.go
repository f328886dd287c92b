//go:build integration && long

package images_test

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// guardedDeployment rolls back when a rollout fails. Its pod runs only with an image whose VERSION is good.
const guardedDeployment = `apiVersion: apps/v1
kind: Deployment
metadata: {name: web, annotations: {troupe.sh/rollback-on-failure: "true"}}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {name: c, image: "troupe.example/web", command: [sh, -c, 'test $VERSION = good && exec httpd -f -p 8080'], readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}}
`

func waitPrinted(t *testing.T, h *lab.Host, want string, args ...string) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, fmt.Sprintf("troupe %v prints %q", args, want), func() error {
		if out, stderr, _ := h.TryTroupe("", args...); !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			return fmt.Errorf("%s%s", out, stderr)
		}
		return nil
	})
}

// Pushed and loaded images exist in no registry. When a tag is overwritten, the cluster must keep the image that
// last worked, so that an automatic rollback can pin it. Backups must include the images that workloads refer to.
func TestImagesSurviveRollbackAndRecovery(t *testing.T) {
	t.Parallel()
	repository, key := filepath.Join(t.TempDir(), "backups"), filepath.Join(t.TempDir(), "key")
	h := e2e.StartWith(t, lab.Options{Name: "lost"})
	// add stores a busybox image whose environment has VERSION=version (push_test.go).
	add := func(verb, name, version string) {
		h.Troupe("image", verb, versionArchive(t, "troupe.example/"+name+":latest", version, runtime.GOARCH))
	}
	for _, verb := range []string{"load", "push"} {
		add(verb, "web", "good")
		h.Troupe("delete", "deployment", "web", "--ignore-not-found", "--cascade=foreground")
		h.TroupeIn(guardedDeployment, "apply", "-f", "-")
		h.Troupe("rollout", "status", "deployment/web")
		// Wait until the cluster has recorded the images of the successful rollout.
		waitPrinted(t, h, "images:", "get", "secrets", "-n", "kube-system", "--field-selector=type=troupe.sh/rollout", "-o", "yaml")
		add(verb, "web", "bad")
		add(verb, "web", "worse")
		h.Ctr("leases", "create", "--id", "collect")
		h.Ctr("leases", "delete", "--sync", "collect") // waits until containerd has deleted unreferenced blobs
		h.Troupe("rollout", "restart", "deployment/web")
		waitPrinted(t, h, "pinned to the digest that ran", "why", "deployment", "web")
		h.Troupe("delete", "pods", "-l", "app=web")
		e2e.WaitReady(t, h, "web", 1)
	}
	// Of all overwritten images, only the pinned one is kept. It is listed by its digest.
	if listed := h.Troupe("image", "ls", "--cluster"); strings.Count(listed, "web@") != 1 {
		t.Errorf("want one replaced image:\n%s", listed)
	}

	add("push", "idle", "1")
	add("push", "unused", "1")
	h.Troupe("create", "deployment", "idle", "--image", "troupe.example/idle", "--replicas", "0")
	// The last word of the output is the backup repository's encryption key.
	words := strings.Fields(h.Troupe("volume", "repository", "default", repository))
	// A new repository gets a backup of the cluster's state automatically.
	waitPrinted(t, h, "(this cluster)", "snapshot", "backups")
	h.Down("--purge", "--delete-volumes", "--grace=1s")
	if err := os.WriteFile(key, []byte(words[len(words)-1]), 0o600); err != nil {
		t.Fatal(err)
	}

	c := e2e.NewCluster(t)
	c.Containerd = nil // a shared one would share the layers
	// The cluster has one server and one worker.
	c.Start(1, 1)
	server, worker := c.Hosts[0], c.Hosts[1]
	server.Troupe("volume", "repository", "default", worker.Name+":"+repository, "--key-file", key)
	// A restore changes nothing while the backup's images are missing.
	images := filepath.Join(repository, "_cluster", "images")
	move := func(from, to string) {
		if err := os.RemoveAll(to); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	move(images, repository+"-images")
	_, stderr, _ := server.TryTroupe("", "snapshot", "restore-from", "default")
	contains(t, stderr, "no objects were restored", "--skip-images")
	move(repository+"-images", images)
	if out := server.Troupe("snapshot", "restore-from", "default"); strings.Contains(out, "unused") {
		t.Errorf("an unused image was backed up:\n%s", out)
	}
	waitPrinted(t, server, "VERSION=good", "exec", "deployment/web", "--", "env")
	startVersionPod(server, worker, "woken", "troupe.example/idle", "Always")
	expectVersion(t, server, "woken", "1")
}
