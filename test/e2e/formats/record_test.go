//go:build integration && long

package formats_test

import (
	"archive/tar"
	"bytes"
	"flag"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

var save = flag.String("save", "", "save the recording in testdata under this name")

const objects = `{apiVersion: v1, kind: Secret, metadata: {name: password}, stringData: {word: sesame}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: db}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {kubernetes.io/hostname: m1}
      containers: [{name: db, image: "note:1", args: [/data/table], volumeMounts: [{name: data, mountPath: /data}]}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
---
apiVersion: v1
kind: Pod
metadata: {name: remote}
spec:
  nodeName: m2
  containers: [{name: remote, image: "note:1", envFrom: [secretRef: {name: password}]}]
`

const project = `services:
  plain: {image: "note:1", restart: always, command: [/data/table], volumes: ["plain:/data"]}
  sized: {image: "note:1", restart: always, command: [/data/table], volumes: ["sized:/data"]}
volumes:
  plain: {}
  sized: {x-troupe: {size: 16Mi}}
`

// TestARecordingOpens records a cluster of the programs under test, and opens it with this checkout's.
func TestARecordingOpens(t *testing.T) {
	archive := filepath.Join(t.TempDir(), "new"+suffix)
	if *save != "" {
		archive = filepath.Join("testdata", *save+suffix)
	}
	if t.Run("record", func(t *testing.T) { record(t, harness.Programs(t), archive) }) {
		openFixture(t, shiftablePrograms(t), archive)
	}
}

func record(t *testing.T, programs, archive string) {
	f := newFixture(t, fixtureName(archive))
	server, worker := newHosts(t, programs)
	lab.Form(t, 1, 1, func(i int) *lab.Host { return []*lab.Host{server, worker}[i] })
	if hasCommand(server, "wireguard") {
		server.Troupe("wireguard", "on")
	}
	server.Troupe("image", "push", buildImage(t))
	server.TroupeIn(objects, "apply", "-f", "-")
	e2e.WaitOutput(t, server, "created", "logs", "deployment/db")
	e2e.WaitPod(t, server, "remote", "is ready", e2e.IsReady)
	if hasCommand(server, "compose") {
		must.Succeed(t, os.Mkdir(filepath.Dir(f.path(composeFile)), 0o755), os.WriteFile(f.path(composeFile), []byte(project), 0o644))
		server.Troupe("compose", "-f", f.path(composeFile), "up")
		for _, service := range composeServices {
			e2e.WaitOutput(t, server, "created", "-n", "shop", "logs", "deployment/"+service)
		}
	}

	isRecent := hasCommand(server, "backup")
	if isRecent {
		must.Succeed(t, os.Mkdir(f.path(deletedDir), 0o755), os.WriteFile(f.path(deletedDir+"/table"), []byte(oldData+"\n"), 0o644))
		server.Troupe("volume", "import", "deleted", f.path(deletedDir), "--size", "16Mi")
		server.Troupe("delete", "pvc", "deleted")
	}

	server.Troupe("credential", "create", "--user", "ann", "--group", "system:masters", f.path(kubeconfigFile))
	server.Troupe("snapshot", "save", f.path(snapshotFile))
	must.Succeed(t, os.WriteFile(f.path(keyFile), []byte("the key of a recorded repository\n"), 0o600), os.Mkdir(f.path(repositoryDir), 0o700))
	server.Troupe("volume", "repository", "default", f.path(repositoryDir), "--key-file", f.path(keyFile))
	server.Troupe("volume", "backup", "data")
	e2e.WaitOutput(t, server, `"id"`, "snapshot", "backups", "-o", "json")
	if isRecent {
		server.Troupe("backup")
	}

	for _, h := range []*lab.Host{worker, server} {
		h.Down()
		h.Exec("cp", "-aT", "--sparse=always", h.Data, f.path(h.Name))
	}
	must.Succeed(t, os.WriteFile(f.path(clockFile), nil, 0o644))
	runTar(t, "--create", "--file", archive, "--directory", string(f), ".")
}

// hasCommand reports whether the host's release has a command.
func hasCommand(h *lab.Host, command string) bool {
	return strings.Contains(h.Troupe("--help"), "\n  "+command+" ")
}

// buildImage returns the archive of the image note:1, which runs testdata/note.c.
func buildImage(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	program, archive := filepath.Join(dir, "note"), filepath.Join(dir, "note.tar")
	if out, err := exec.Command("musl-gcc", "-static", "-Os", "-s", "-o", program, "testdata/note.c").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	content := must.Get(os.ReadFile(program))(t)
	var files bytes.Buffer
	w := tar.NewWriter(&files)
	must.Succeed(t, w.WriteHeader(&tar.Header{Name: "note", Mode: 0o755, Size: int64(len(content))}))
	must.Get(w.Write(content))(t)
	must.Succeed(t, w.Close())

	layer := must.Get(tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(files.Bytes())), nil }))(t)
	config := &v1.ConfigFile{OS: "linux", Architecture: "amd64", RootFS: v1.RootFS{Type: "layers"}, Config: v1.Config{Entrypoint: []string{"/note"}}}
	image := must.Get(mutate.ConfigFile(empty.Image, config))(t)
	image = must.Get(mutate.AppendLayers(image, layer))(t)
	must.Succeed(t, tarball.WriteToFile(archive, name.MustParseReference("note:1"), image))
	return archive
}
