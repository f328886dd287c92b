//go:build integration

package storage_test

import (
	"archive/tar"
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	mathrand "math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// sourceTree returns a directory with every type of file, and the file "name" with that content. That file has the
// owner 999:998 and the mode 4755. A sparse file of 40 MiB fits the tests' volumes only if it stays sparse.
func sourceTree(t *testing.T, name string) string {
	dir := t.TempDir()
	treetest.Stir(mathrand.New(mathrand.NewPCG(1, 2)), dir, 100)
	file, sparse := filepath.Join(dir, "name"), filepath.Join(dir, "sparse")
	if err := errors.Join(os.WriteFile(file, []byte(name), 0o644), os.Chown(file, 999, 998), unix.Chmod(file, 0o4755), os.Chmod(dir, 0o755),
		os.WriteFile(sparse, []byte("x"), 0o600), os.Truncate(sparse, 40<<20)); err != nil {
		t.Fatal(err)
	}
	return dir
}

// unfinishedArchive returns an archive that stops after a complete file of random data.
func unfinishedArchive(t *testing.T, size int64) string {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	err := w.WriteHeader(&tar.Header{Name: "name", Size: size})
	if _, copyErr := io.CopyN(w, rand.Reader, size); err != nil || copyErr != nil {
		t.Fatal(err, copyErr)
	}
	return b.String()
}

// endMarker completes a tar archive.
var endMarker = strings.Repeat("\x00", 1024)

// expectFiles checks that a PVC has exactly the files of dir.
func (s volumeHost) expectFiles(claim, dir string, flags ...string) {
	s.t.Helper()
	exported := filepath.Join(s.t.TempDir(), "exported")
	s.Troupe(append(flags, "volume", "export", claim, exported)...)
	if got, want := treetest.Describe(s.t, exported), treetest.Describe(s.t, dir); got != want {
		s.t.Fatalf("PVC %s has\n%s\nwant\n%s", claim, got, want)
	}
}

func (s volumeHost) expectImportFailure(want, archive string, args ...string) {
	s.t.Helper()
	if out, stderr, code := s.TryTroupe(archive, append([]string{"volume", "import"}, args...)...); code == 0 || !strings.Contains(stderr, want) {
		s.t.Errorf("import %q: exit code %d, %s%s; want %q", args, code, out, stderr, want)
	}
}

// stalledImport is a client that has sent a part of its archive.
type stalledImport struct {
	*exec.Cmd
	stdin  io.WriteCloser
	stderr strings.Builder
}

func (s volumeHost) stallImport(claim string) *stalledImport {
	s.t.Helper()
	c := &stalledImport{Cmd: s.TroupeCommand(s.t.Context(), "volume", "import", claim, "-", "--replace")}
	c.Stderr = &c.stderr
	var err error
	if c.stdin, err = c.StdinPipe(); err == nil {
		err = c.Start()
	}
	if err == nil { // more than the pipe holds, so the transfer has begun
		_, err = io.WriteString(c.stdin, unfinishedArchive(s.t, 2<<20))
	}
	if err != nil {
		s.t.Fatal(err, c.Wait(), c.stderr.String())
	}
	return c
}

// credential creates a user with a role in the default namespace, and returns the CLI flags to act as that user.
func (s volumeHost) credential(user, role string) []string {
	file := filepath.Join(s.t.TempDir(), user)
	s.Troupe("credential", "create", "--user", user, file)
	s.Troupe("create", "rolebinding", user, "--clusterrole", role, "--user", user)
	return []string{"--credential", file}
}

// "troupe volume import" fills a PVC from a directory or a tar archive, and "export" reads it back. An import is
// atomic, and keeps owners and modes, except that a tenant's loses its setuid bits. The subtests build on each
// other.
func TestImportAndExport(t *testing.T) {
	t.Parallel()
	s := volumeHost{e2e.StartWith(t, lab.Options{}, "busybox"), t}
	source := sourceTree(t, "first")
	// claim is a PVC, and podWithVolume mounts a volume at /data. The helpers of s take the expected text first
	// (claims_test.go).
	s.apply(claim("data", "16Mi"))
	s.subtest("a pending PVC gets no pod until an import succeeds", func(s volumeHost) {
		s.expectFailure(`"nowhere" is not a Ready node`, "volume", "import", "data", source, "--size", "32Mi", "--to", "nowhere")
		// --size expands an existing PVC, which Kubernetes allows only once the PVC is bound.
		s.expectFailure("cannot expand PVC default/data", "volume", "import", "data", source, "--size", "32Mi")
		if volumes := s.Troupe("get", "pv", "-o", "name"); strings.TrimSpace(volumes) != "" {
			s.t.Errorf("a refused import has created %s", volumes)
		}
		s.expectImportFailure("does not fit into the volume's 16Mi", unfinishedArchive(s.t, 17<<20)+endMarker, "data", "-")
		s.apply(podWithVolume("app", pvcSource("data")))
		s.waitOutput("its restore or import failed", "why", "pvc", "data")
		s.waitOutput("does not fit into the volume's 16Mi", "why", "pvc", "data")
		s.waitOutput("has no data until", "why", "pod", "app")
		s.waitOutput("has no data until", "volume", "ls")
		s.expectFailure("already requests 16Mi, and cannot shrink", "volume", "import", "data", source, "--size", "8Mi")
		s.Troupe("volume", "import", "data", source, "--size", "32Mi")
		s.waitPodOutput("first 999:998 4755", "app", `cat /data/name; stat -c ' %u:%g %a' /data/name`)
		s.waitOutput("32Mi", "get", "pvc", "data")
		s.expectFiles("data", source)
	})
	// A volume has one inode for each 16 KiB, so 16Mi hold 1024 files.
	s.subtest("too many files", func(s volumeHost) {
		many := s.t.TempDir()
		s.Exec("sh", "-c", `cd "$0" && seq 1100 | xargs touch`, many)
		// The root directory counts too. 1101 files need over 17 MiB, and the advice adds a tenth and rounds up. The
		// file system's own inodes push that past 19 MiB.
		const advice = "the source has 1101: import again with --size 20Mi"
		s.expectFailure(advice, "volume", "import", "many", many, "--size", "16Mi")
		archive := filepath.Join(s.t.TempDir(), "many.tar")
		s.Exec("tar", "-C", many, "-cf", archive, ".")
		s.expectFailure(advice, "volume", "import", "many", archive)
		s.Troupe("volume", "import", "many", archive, "--size", "20Mi")
	})
	s.subtest("a request that exceeds the node's disk", func(s volumeHost) {
		s.expectFailure("delete it and re-create it", "volume", "import", "huge", source, "--size", "15Ti")
		s.Troupe("delete", "pvc", "huge")
		s.Troupe("volume", "import", "huge", source, "--size", "32Mi")
	})
	s.subtest("a volume in use", func(s volumeHost) {
		s.expectFailure("pod app uses the volume", "volume", "import", "data", source, "--replace")
		s.waitOutput("not a consistent snapshot", "volume", "export", "data", filepath.Join(s.t.TempDir(), "live.tar"))
		s.Troupe("delete", "pod", "app")
	})
	s.subtest("failed imports leave the old data", func(s volumeHost) {
		s.expectFailure("it is not empty", "volume", "import", "data", source)
		s.expectFailure("it is not empty", "volume", "import", "data", source, "--size", "64Mi")
		s.waitOutput("32Mi", "get", "pvc", "data", "-o", "jsonpath={.spec.resources.requests.storage}")
		s.expectImportFailure("truncated", unfinishedArchive(s.t, 1024), "data", "-", "--replace")
		s.expectImportFailure("has the format zstd", "\x28\xb5\x2f\xfd...", "data", "-", "--replace")
		s.expectImportFailure("does not fit into the volume's 40Mi", unfinishedArchive(s.t, 41<<20)+endMarker, "data", "-", "--replace", "--size", "40Mi")
		stalled := s.stallImport("data")
		s.expectFailure("another import is in progress", "volume", "import", "data", source, "--replace")
		if err := stalled.Process.Kill(); err != nil || stalled.Wait() == nil {
			s.t.Fatal("the client was not killed: ", err)
		}
		s.waitOutput("the client has disconnected", "get", "events")
		s.expectFiles("data", source)
	})
	s.subtest("tenants", func(s volumeHost) {
		edit, view, file := s.credential("editor", "edit"), s.credential("viewer", "view"), filepath.Join(s.t.TempDir(), "data.tgz")
		// Access to a volume's data needs the permission to create pods, because such a user could mount it anyway.
		s.expectFailure("cannot create pods", append(view, "volume", "export", "data", file)...)
		s.expectFailure("cannot update persistentvolumeclaims", append(view, "volume", "import", "data", source, "--replace")...)
		s.expectFailure("forbidden", append(edit, "-n", "kube-system", "volume", "export", "data", file)...)
		s.Troupe(append(edit, "volume", "export", "data", file)...)
		s.Troupe("volume", "import", "copy", file, "--size", "16Mi")
		s.expectFiles("copy", source, edit...)
		s.waitOutput("setuid and setgid bits", append(edit, "volume", "import", "data", file, "--replace")...)
		s.waitOutput(`User "editor" imported`, "get", "events")
		// The data that --replace has replaced is kept as a deleted volume.
		s.waitVolumeStatus("data", "Deleted")
		s.apply(podWithVolume("app", pvcSource("data")))
		s.waitPodOutput("first 999:998 755", "app", `cat /data/name; stat -c ' %u:%g %a' /data/name`)
	})
}
