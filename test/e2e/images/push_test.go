//go:build integration

package images_test

import (
	"archive/tar"
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// versionArchive returns an archive of busybox with one more layer, and with VERSION in its environment.
func versionArchive(t *testing.T, tag, version, arch string) string {
	t.Helper()
	layer, err := random.Layer(1<<20, types.DockerLayer)
	must.Succeed(t, err)
	var image v1.Image
	image, err = mutate.AppendLayers(lab.ImageOf(t, "busybox"), layer)
	must.Succeed(t, err)
	config, err := image.ConfigFile()
	must.Succeed(t, err)
	config = config.DeepCopy()
	config.Architecture, config.Config.Env = arch, append(config.Config.Env, "VERSION="+version)
	image, err = mutate.ConfigFile(image, config)
	must.Succeed(t, err)
	ref, err := name.NewTag(tag)
	must.Succeed(t, err)
	file := filepath.Join(t.TempDir(), "image.tar")
	must.Succeed(t, tarball.WriteToFile(file, ref, image))
	return file
}

// indexArchive converts an archive to an OCI layout in which name refers to a nested index, and
// also returns the digest of that index.
func indexArchive(t *testing.T, name, archive string) (file, digest string) {
	t.Helper()
	image, err := tarball.ImageFromPath(archive, nil)
	must.Succeed(t, err)
	platform := v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: runtime.GOARCH}}
	index := mutate.AppendManifests(empty.Index, mutate.IndexAddendum{Add: image, Descriptor: platform})
	dir, err := layout.Write(t.TempDir(), empty.Index)
	must.Succeed(t, err)
	must.Succeed(t, dir.AppendIndex(index, layout.WithAnnotations(map[string]string{"io.containerd.image.name": name})))
	var content bytes.Buffer
	w := tar.NewWriter(&content)
	must.Succeed(t, w.AddFS(os.DirFS(string(dir))), w.Close())
	file = filepath.Join(t.TempDir(), "index.tar")
	must.Succeed(t, os.WriteFile(file, content.Bytes(), 0o644))
	hash, err := index.Digest()
	must.Succeed(t, err)
	return file, hash.String()
}

func contains(t *testing.T, got string, wanted ...string) {
	t.Helper()
	for _, want := range wanted {
		if !strings.Contains(got, want) {
			t.Fatalf("%q is missing from:\n%s", want, got)
		}
	}
}

// waitListed waits until a node has an image, or no longer has it.
func waitListed(t *testing.T, h *lab.Host, image string, want bool) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, fmt.Sprintf("node %s has %s: %t", h.Name, image, want), func() error {
		if out := h.Troupe("image", "ls"); strings.Contains(out, image) != want {
			return fmt.Errorf("it has\n%s", out)
		}
		return nil
	})
}

// startVersionPod starts a pod on node that prints the VERSION of its image.
func startVersionPod(server, node *lab.Host, pod, image, policy string) {
	server.Troupe("run", pod, "--image", image, "--image-pull-policy", policy, "--restart", "Never",
		"--overrides", `{"spec": {"nodeName": "`+node.Name+`"}}`, "--command", "--", "sh", "-c", "echo $VERSION")
}

// expectVersion waits for a pod from startVersionPod, checks which version it ran, and deletes it.
func expectVersion(t *testing.T, server *lab.Host, pod, version string) {
	t.Helper()
	server.Troupe("wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/"+pod, "--timeout=2m")
	if out := server.Troupe("logs", pod); out != version+"\n" {
		t.Fatalf("pod %s ran version %q, want %s", pod, out, version)
	}
	server.Troupe("delete", "pod", pod)
}

// A cluster image is pushed or loaded into the cluster itself, without a registry. Each server keeps a copy, and
// workers fetch it on demand. Each step builds on the previous ones.
func TestClusterImages(t *testing.T) {
	t.Parallel()
	config := filepath.Join(t.TempDir(), "config.yaml")
	configure := func(imageGC string) {
		if err := os.WriteFile(config, []byte(lab.SlowFailureDetection+"\nimageGC: "+imageGC+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	// Image garbage collection starts when disk usage exceeds highPercent: never with 100, and always with 1.
	configure("{highPercent: 100}")
	c := e2e.NewCluster(t, "--config", config)
	c.Containerd = nil // a shared one would have the layers already
	// The cluster has one server (m1) and no workers.
	c.Start(1, 0)
	first := c.Hosts[0]
	join := func(name, role string) *lab.Host {
		h := c.Host(name)
		c.Invite(h, role)
		h.Up()
		return h
	}
	first.Troupe("image", "load", versionArchive(t, "web:latest", "1", runtime.GOARCH))
	second, worker := join("m2", "server"), join("m3", "node")
	step := func(name string, f func(t *testing.T, first, second, worker *lab.Host)) {
		if !t.Run(name, func(t *testing.T) { f(t, first.For(t), second.For(t), worker.For(t)) }) {
			t.FailNow()
		}
	}

	step("nodes that join later get a loaded image", func(t *testing.T, first, second, worker *lab.Host) {
		waitListed(t, second, "library/web:latest", true)
		startVersionPod(first, second, "on-server", "web", "Always")
		startVersionPod(first, worker, "on-worker", "web", "Never")
		expectVersion(t, first, "on-server", "1")
		expectVersion(t, first, "on-worker", "1")
		contains(t, second.Troupe("get", "clusterimages"), "docker.io/library/web:latest")
	})

	step("a push through a kubeconfig sends only the new layer", func(t *testing.T, first, second, worker *lab.Host) {
		kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
		first.Troupe("credential", "create", "--user", "admin", "--group", "system:masters", kubeconfig)
		archive := versionArchive(t, "web:latest", "2", runtime.GOARCH)
		contains(t, worker.Troupe("--kubeconfig", kubeconfig, "image", "push", archive), "pushed docker.io/library/web:latest", "1 of 2 layers sent")
		contains(t, second.Troupe("image", "push", archive), "0 of 2 layers sent")
		startVersionPod(first, worker, "updated", "web:latest", "IfNotPresent")
		expectVersion(t, first, "updated", "2")
	})

	step("bad pushes change nothing", func(t *testing.T, first, _, worker *lab.Host) {
		before := first.Troupe("image", "ls", "--cluster", "-o", "json")
		archive := versionArchive(t, "web:latest", "3", runtime.GOARCH)
		_, stderr, _ := worker.TryTroupe("", "image", "push", archive)
		contains(t, stderr, "is a worker node")
		_, stderr, _ = first.TryTroupe("", "image", "push", versionArchive(t, "web:latest", "3", "s390x"))
		contains(t, stderr, "build it with --platform linux/"+runtime.GOARCH)
		content, err := os.ReadFile(archive)
		if err != nil {
			t.Fatal(err)
		}
		content[len(content)-500_000] ^= 1 // in the last layer
		_, stderr, _ = first.TryTroupe(string(content), "image", "push", "-")
		contains(t, stderr, "layer 2 of 2")
		_, stderr, _ = worker.TryTroupe("", "image", "load", archive)
		contains(t, stderr, "pods keep using the cluster image")
		if after := first.Troupe("image", "ls", "--cluster", "-o", "json"); after != before {
			t.Fatalf("before:\n%safter:\n%s", before, after)
		}
		startVersionPod(first, worker, "unchanged", "web", "Always")
		expectVersion(t, first, "unchanged", "2")
	})

	step("an image of another architecture is stored and not run", func(t *testing.T, first, second, worker *lab.Host) {
		first.TroupeIn(`{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "mainframe", "labels": {"kubernetes.io/arch": "s390x"}}}`, "create", "-f", "-")
		out, stderr, _ := first.TryTroupe("", "image", "push", versionArchive(t, "other:1", "1", "s390x"))
		contains(t, out+stderr, "linux/s390x", runtime.GOARCH+" nodes cannot run")
		if strings.Contains(stderr, "only server") {
			t.Fatalf("the second server has no copy: %s", stderr)
		}
		startVersionPod(first, second, "foreign", "other:1", "IfNotPresent")
		contains(t, e2e.WaitReason(t, first, "foreign", "ImagePullBackOff").Status.ContainerStatuses[0].State.Waiting.Message, "cluster image for s390x only")
		first.Troupe("image", "push", versionArchive(t, "other:1", "2", runtime.GOARCH))
		expectVersion(t, first, "foreign", "2")
	})

	step("garbage collection keeps the newest pushed image, and the last copy for a workload without pods", func(t *testing.T, first, second, worker *lab.Host) {
		first.Troupe("image", "push", versionArchive(t, "collected:1", "1", runtime.GOARCH))
		pushed := time.Now().Unix()
		first.Troupe("image", "load", versionArchive(t, "loaded:1", "5", runtime.GOARCH))
		lab.Eventually(t, e2e.Timeout, "a further push counts as newer", func() error {
			if time.Now().Unix() == pushed {
				return errors.New("it is still the same second")
			}
			return nil
		})
		for _, name := range []string{"collected:2", "other:2"} {
			first.Troupe("image", "push", versionArchive(t, name, "6", runtime.GOARCH))
		}
		first.Troupe("create", "deployment", "idle", "--image", "web", "--replicas", "0")
		for _, server := range []*lab.Host{first, second} {
			server.Troupe("image", "rm", "web", "--node", server.Name)
		}
		worker.Troupe("image", "load", versionArchive(t, "unused:1", "1", runtime.GOARCH))
		configure("{highPercent: 1, lowPercent: 0, minAge: 1s}")
		collect := func(h *lab.Host, unused string) {
			if err := unix.Kill(h.PID(), unix.SIGHUP); err != nil {
				t.Fatal(err)
			}
			lab.Eventually(t, e2e.Timeout, "the unused image is deleted", func() error {
				first.Troupe("annotate", "namespace", "kube-system", "--overwrite", "test="+rand.Text()) // starts a collection
				if out := h.Troupe("image", "ls"); strings.Contains(out, unused) {
					return fmt.Errorf("node %s has\n%s", h.Name, out)
				}
				return nil
			})
			h.Ctr("leases", "create", "--id", "collect")
			h.Ctr("leases", "delete", "--sync", "collect") // waits until containerd has deleted the blobs
		}
		collect(worker, "unused:1")
		waitListed(t, first, "library/web:latest", true) // from the worker
		waitListed(t, second, "library/web:latest", true)
		collect(first, "other:1")
		collect(second, "other:1")
		collect(first, "collected:1")
		collect(second, "collected:1")
		collect(first, "loaded:1")
		collect(second, "loaded:1")
		contains(t, first.Troupe("image", "ls"), "library/web:latest", "library/collected:2")
		contains(t, second.Troupe("image", "ls"), "library/web:latest", "library/collected:2")
	})

	step("a pod reports that no reachable node has its image", func(t *testing.T, first, second, worker *lab.Host) { // mainframe is unreachable
		startVersionPod(first, worker, "lost", "other:1", "IfNotPresent")
		e2e.WaitReason(t, first, "lost", "ImagePullBackOff")
		const message = "other:1 is a cluster image, but no reachable node has a copy"
		lab.Eventually(t, e2e.Timeout, "the events and \"troupe why\" give the cause", func() error {
			why, _, _ := first.TryTroupe("", "why", "pod", "lost")
			if events := first.Troupe("get", "events"); !strings.Contains(strings.Join(strings.Fields(why), " "), message) || !strings.Contains(events, message) {
				return fmt.Errorf("%s%s", why, events)
			}
			return nil
		})
		first.Troupe("image", "push", versionArchive(t, "other:1", "3", runtime.GOARCH))
		expectVersion(t, first, "lost", "3")
	})

	step("only a loaded name is released when every node reports that it has no copy", func(t *testing.T, first, second, worker *lab.Host) {
		contains(t, first.Troupe("image", "ls", "--cluster"), "collected:1")
		first.Troupe("delete", "node", "mainframe")
		lab.Eventually(t, e2e.Timeout, "the name is no longer listed", func() error {
			first.Troupe("annotate", "namespace", "kube-system", "--overwrite", "test="+rand.Text()) // starts a check
			if out := first.Troupe("image", "ls", "--cluster"); strings.Contains(out, "collected:1") || strings.Contains(out, "loaded:1") {
				return errors.New(out)
			}
			return nil
		})
		if out := first.Troupe("get", "clusterimages"); !strings.Contains(out, "<collected>") || strings.Contains(out, "loaded:1") {
			t.Errorf("want a record of collected:1, and none of loaded:1:\n%s", out)
		}
		configure("{highPercent: 100}")
		for _, h := range []*lab.Host{first, second, worker} {
			if err := unix.Kill(h.PID(), unix.SIGHUP); err != nil {
				t.Fatal(err)
			}
		}
	})

	step("a workload can be pinned to the digest of an index", func(t *testing.T, first, _, worker *lab.Host) {
		archive, index := indexArchive(t, "docker.io/library/pinned:1", versionArchive(t, "pinned:1", "4", runtime.GOARCH))
		first.Troupe("image", "load", archive)
		startVersionPod(first, worker, "pinned", "pinned@"+index, "Never")
		expectVersion(t, first, "pinned", "4")
	})

	step("rm removes an image from every node", func(t *testing.T, first, second, worker *lab.Host) {
		second.Troupe("image", "rm", "web")
		for _, h := range []*lab.Host{first, second, worker} {
			waitListed(t, h, "library/web:latest", false)
		}
		startVersionPod(first, worker, "removed", "web", "Never")
		e2e.WaitReason(t, first, "removed", "ErrImageNeverPull")
	})
}
