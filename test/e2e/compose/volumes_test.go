//go:build integration && long

package compose

import (
	"errors"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/runtime/container/suite"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// newProject writes a Compose file, in which *idle is a BusyBox service that runs until it is stopped.
// p.compose and p.fails run "troupe compose" in its directory, and require success and failure respectively.

func TestADirectoryIsCopiedOnce(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `services: {app: {<<: *idle, volumes: ["./data:/data"], x-troupe: {size: "${SIZE:-16Mi}"}}}`)
	p.write("data/file", "original")
	p.write("data/large", strings.Repeat("x", 20<<20)) // exceeds the PVC's 16Mi

	t.Log("an import that stops halfway starts no pod, and is repeated")
	p.mentions(p.fails("up", "--copy-binds"), "x-troupe.size")
	p.expect("Deployments", p.names("deployments"), "")
	p.write(".env", "SIZE=64Mi")
	p.compose("up")
	p.expect("copied file", p.inside("app", "cat /data/file; echo newer >/data/file"), "original")
	p.expect("local file", p.read("data/file"), "original")

	t.Log("later runs keep the copy and its size")
	p.write(".env", "")
	p.compose("down")
	p.compose("up")
	p.expect("file after down and up", p.inside("app", "cat /data/file"), "newer")

	t.Log("so does a run after one that died before it could record the import")
	p.compose("down")
	p.Troupe("annotate", "pvc", "--all", "--overwrite", "compose.troupe.sh/import=pending")
	p.compose("up")
	p.expect("file after the resumed run", p.inside("app", "cat /data/file"), "newer")
}

// The command is killed as soon as the import has a PersistentVolume.
func TestUpResumesAfterItIsKilled(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `services: {app: {<<: *idle, volumes: ["./data:/data"], x-troupe: {size: 128Mi}}}`)
	p.write("data/large", strings.Repeat("x", 50_000_000))
	volumes, err := p.Client().CoreV1().PersistentVolumes().Watch(e2e.RequestContext(t), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer volumes.Stop()
	c := p.command("up", "--copy-binds")
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	for event := range volumes.ResultChan() {
		if pv, ok := event.Object.(*corev1.PersistentVolume); ok && persistent.Ours(pv) && pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.Namespace == p.Namespace {
			break
		}
	}
	t.Log(errors.Join(c.Process.Kill(), c.Wait()))
	p.compose("up", "--copy-binds")
	p.expect("size", p.inside("app", "stat -c %s /data/large"), "50000000")
}

// A worker node and a laptop use the same kubeconfig and directory. Only the worker may use host paths.
func TestBindMountsAreLiveOnlyOnANode(t *testing.T) {
	t.Parallel()
	cluster := e2e.StartCluster(t, 1, 1)
	server, worker := cluster.Hosts[0], cluster.Hosts[1]
	server.LoadImages("busybox")
	p := newProject(t, server, `services: {app: {<<: *idle, volumes: ["./data:/data"]}}`)
	p.flags = []string{"--kubeconfig", e2e.Kubeconfig(t, server)}
	onWorker, onLaptop := *p, *p
	onWorker.Host, onLaptop.Host = worker, lab.NewHost(t, lab.Options{Switch: cluster.Net})

	onWorker.compose("up")
	p.write("data/file", "first")
	p.expect("live file", p.inside("app", "cat /data/file"), "first")
	p.expect("node", p.Troupe("get", "pods", "-o", "jsonpath={..spec.nodeName}"), worker.Name)
	p.mentions(p.fails("up"), "uses files on node "+worker.Name)
	p.mentions(onLaptop.fails("up"), "uses files on node "+worker.Name)
	p.mentions(onWorker.fails("up", "--copy-binds"), "a copy could miss its writes")

	onLaptop.compose("down")
	onLaptop.compose("up")
	p.write("data/file", "second")
	p.expect("copied file", p.inside("app", "cat /data/file"), "first")
	onWorker.compose("up", "--copy-binds=false")
	p.expect("live file", p.inside("app", "cat /data/file"), "second")
	onWorker.compose("up")
	p.expect("live file, although the copy still exists", p.inside("app", "cat /data/file"), "second")
	p.mentions(onWorker.fails("up", "--copy-binds"), "has a copy from before")
}

// The project creates four PVCs. Two are declared external later, and another project's service mounts the third.
func TestDownDeletesOnlyTheProjectsOwnVolumes(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `
services: {app: {<<: *idle, volumes: ["early:/early", "late:/late", "lent:/lent", "own:/own"], x-troupe: {size: 16Mi}}}
volumes: {early: {}, late: {}, lent: {}, own: {}}`)
	p.compose("up")
	p.write("compose.override.yaml", "volumes: {early: {external: true}}")
	p.compose("up")
	borrower := newProject(t, p.Host, `services: {borrower: {<<: *idle, volumes: ["lent:/lent"]}}`+"\nvolumes: {lent: {external: true}}")
	borrower.flags = []string{"-p", "borrower", "-n", p.Namespace}
	borrower.compose("up")

	p.write("compose.override.yaml", "volumes: {late: {external: true}}")
	p.mentions(p.fails("down", "-v=1"), "takes no value")
	p.compose("down", "--volumes")
	p.expect("Deployments", p.names("deployments"), "borrower")
	borrower.compose("down", "--volumes")
	p.expect("PVCs", p.names("pvc"), "early late lent")
}

// The image has the VOLUME /db/data. As in Docker, a mount of its parent does not replace it.
func TestAnUnlistedImageVolumeKeepsItsPVCWhenItIsListed(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `
x-troupe: {size: 16Mi}
services:
  bare: {<<: *idle, image: "with-volume:1"}
  parent: {<<: *idle, image: "with-volume:1", volumes: [/db]}`)
	archive, err := suite.Busybox("with-volume:1", v1.Config{Env: []string{"PATH=/bin"}, Volumes: map[string]struct{}{"/db/data/": {}}})
	if err != nil {
		t.Fatal(err)
	}
	p.write("image.tar", string(archive))
	p.Troupe("image", "load", filepath.Join(p.dir, "image.tar"))
	p.compose("up")
	p.inside("bare", "touch /db/data/file")
	p.inside("parent", "touch /db/data/file")
	claims := p.names("pvc")

	p.write("compose.override.yaml", "services: {bare: {volumes: [/db/data]}, parent: {volumes: [/db/data]}}")
	p.compose("up", "--force-recreate")
	p.expect("PVCs", p.names("pvc"), claims)
	p.expect("files", p.inside("bare", "ls /db/data")+p.inside("parent", "ls /db/data"), "file file")
}

// Nested mounts share the outermost directory's PVC, so adding or removing "." would hide the app's writes.
func TestAnOuterMountDoesNotSwitchThePVC(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `services: {app: {<<: *idle, volumes: ["./data:/data"], x-troupe: {size: 16Mi}}}`)
	p.write("data/file", "original")
	p.compose("up", "--copy-binds")
	p.compose("down")
	p.write("compose.override.yaml", `services: {app: {volumes: [".:/src"]}}`)
	p.mentions(p.fails("up"), "annotate persistentvolumeclaim/bind-data compose.troupe.sh/directory-")
	p.expect("PVCs", p.names("pvc"), "bind-data")
	p.Troupe("annotate", "persistentvolumeclaim/bind-data", "compose.troupe.sh/directory-")
	p.compose("up")
	p.mentions(p.fails("-f", "compose.yaml", "-p", p.Namespace, "up"), "would use persistentvolumeclaim/bind-data")
}

// A restored PVC has no labels, and can have any app's data. Only the user can assign it to the project.
// "bind-data" is the copy of ./data.
func TestARestoredPVCJoinsTheProjectOnRequest(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t)
	h.LoadImages("busybox")
	h.Namespace = "restored"
	p := newProject(t, h, `services: {app: {<<: *idle, volumes: ["./data:/data"], x-troupe: {size: 16Mi, backup: "@daily"}}}`)
	p.Troupe("volume", "repository", "default", t.TempDir())
	p.write("data/file", "original")
	p.compose("up", "--copy-binds")
	p.inside("app", "echo saved >/data/file")
	p.Troupe("volume", "backup", "bind-data")
	p.compose("down")
	p.Troupe("delete", "pvc", "bind-data")
	p.Troupe("volume", "restore", "bind-data")

	advice := regexp.MustCompile(`"troupe (-n restored label [^"]+)"`).FindStringSubmatch(p.fails("up"))
	if advice == nil {
		t.Fatal("the error has no command that labels the PVC")
	}
	p.compose("down", "--volumes")
	p.expect("PVCs after down --volumes", p.names("pvc"), "bind-data")

	p.Troupe(strings.Fields(advice[1])...)
	p.compose("up")
	p.expect("file", p.inside("app", "cat /data/file"), "saved")
	p.mentions(p.Troupe("get", "pvc", "bind-data", "-o", "yaml"), "@daily")
}
