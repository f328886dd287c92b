package lab

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"

	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/deploy"
)

// Defect is what is wrong with the agent of a test release.
type Defect string

// The defects are shell commands that run before the real agent replaces the shell. They spare
// the check before an upgrade, which would otherwise reject the release.
const (
	NoDefect Defect = ""
	// CrashesAtStart exits with the code after which systemd does not restart the agent.
	CrashesAtStart Defect = `echo "trouped: this release is broken" >&2; exit 78`
	// CrashesIfMarked does that only on a host whose [Host.Prefix] contains the file [CrashMark].
	CrashesIfMarked = `real=$(readlink -f "$0"); if [ -e "${real%/lib/troupe/*}/` + CrashMark + `" ]; then ` + CrashesAtStart + `; fi`
	CrashMark       = "crash"
	// CrashesWhenReady and HangsWhenReady first replace the keeper and take over the sockets.
	CrashesWhenReady Defect = `(` + awaitUp + `; kill -SEGV $$) &`
	HangsWhenReady   Defect = `(` + awaitUp + `; kill -STOP $$) &`
	HangsAtStart     Defect = `exec sleep 600`

	// BrokenHelper is not a defect of the agent: it replaces troupe-wireguard with a program that fails.
	BrokenHelper Defect = `exit 1`
	// LacksVolumeImport stands for an older release: its agent does not declare [features.VolumeImport].
	LacksVolumeImport = Defect(features.VolumeImport)

	awaitUp = `run=$(printf '%s\n' "$@" | sed -n '/^--run-dir$/{n;p;}; s/^--run-dir=//p' | tail -n 1)
while [ -d /proc/$$ ] && [ "$(cat "${run:-/run/troupe}/troupe.pid")" != $$ ]; do sleep 0.05; done`
)

// NewRelease packs the built programs as "make dist" does, but without compression and manual.
// It returns the release's directory.
func NewRelease(t TB, version string, defect Defect) string {
	t.Helper()
	return NewReleaseOf(t, filepath.Dir(program(t, "trouped")), version, defect)
}

// NewReleaseOf is [NewRelease] for the programs in another directory.
func NewReleaseOf(t TB, programs, version string, defect Defect) string {
	t.Helper()
	root, err := Root()
	if err != nil {
		t.Fatalf("%v", err)
	}
	dir := shortDir(t)
	t.Cleanup(func() { os.RemoveAll(dir) })
	files := map[string]string{
		"install.sh":     filepath.Join(root, "deploy", "install.sh"),
		"troupe.service": filepath.Join(root, "deploy", "deb", "troupe.service"),
		"agent.yaml":     filepath.Join(root, "deploy", "deb", "agent.yaml"),
	}
	for _, name := range deploy.Programs() {
		files["bin/"+name] = filepath.Join(programs, name)
	}
	switch defect {
	case NoDefect:
	case BrokenHelper:
		files["bin/troupe-wireguard"] = filepath.Join(dir, "helper")
		err = os.WriteFile(files["bin/troupe-wireguard"], []byte("#!/bin/sh\n"+defect+"\n"), 0o755)
	case LacksVolumeImport:
		var agent []byte
		if agent, err = os.ReadFile(files["bin/trouped"]); err == nil { // a name of the same length keeps the program valid
			files["bin/trouped"] = filepath.Join(dir, "older")
			err = os.WriteFile(files["bin/trouped"], bytes.ReplaceAll(agent, []byte(defect), []byte("Troupe/olderFeature")), 0o755)
		}
	default:
		script := fmt.Sprintf("#!/bin/sh\nif [ \"$1\" != --check-upgrade ]; then\n%s\nfi\nexec \"$0.real\" \"$@\"\n", defect)
		files["bin/trouped.real"], files["bin/trouped"] = files["bin/trouped"], filepath.Join(dir, "wrapper")
		err = os.WriteFile(files["bin/trouped"], []byte(script), 0o755)
	}
	name := fmt.Sprintf("troupe_%s_linux_%s", version, runtime.GOARCH)
	checksum, packErr := pack(filepath.Join(dir, name+".tar.gz"), name, files)
	if err := errors.Join(err, packErr, os.WriteFile(filepath.Join(dir, "SHA256SUMS"), fmt.Appendf(nil, "%x  %s.tar.gz\n", checksum, name), 0o644)); err != nil {
		t.Fatalf("pack release %s: %v", version, err)
	}
	return dir
}

// pack writes the files below the directory top of a new archive.
func pack(path, top string, files map[string]string) (checksum []byte, err error) {
	out, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	defer out.Close()
	hash := sha256.New()
	stored, err := gzip.NewWriterLevel(io.MultiWriter(out, hash), gzip.NoCompression)
	if err != nil {
		return nil, err
	}
	archive := tar.NewWriter(stored)
	for name, source := range files {
		if err := addFile(archive, top+"/"+name, source); err != nil {
			return nil, err
		}
	}
	err = errors.Join(archive.Close(), stored.Close())
	return hash.Sum(nil), err
}

func addFile(archive *tar.Writer, name, source string) error {
	f, err := os.Open(source)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if err := archive.WriteHeader(&tar.Header{Name: name, Mode: int64(info.Mode().Perm()), Size: info.Size()}); err != nil {
		return err
	}
	_, err = io.Copy(archive, f)
	return err
}

// Prefix is where [Host.Install] installs Troupe.
func (h *Host) Prefix() string { return filepath.Join(h.Dir, "prefix") }

// Install runs install.sh for the release in a directory, and makes the host use the installed programs.
func (h *Host) Install(release string) {
	h.t.Helper()
	root, err := Root()
	if err != nil {
		h.t.Fatalf("%v", err)
	}
	h.Exec("sh", filepath.Join(root, "deploy", "install.sh"), "--prefix", h.Prefix(), "--no-service", release)
	h.Options.Programs = filepath.Join(h.Prefix(), "bin")
}

// InstallLike gives the host the programs that are installed on another one. It uses hard links,
// which saves the time, disk space and page cache of a second [Host.Install].
func (h *Host) InstallLike(other *Host) {
	h.t.Helper()
	h.Options.Programs = filepath.Join(h.Prefix(), "bin")
	h.Exec("sh", "-ec", `mkdir -p "$1/bin"; cp -al "$0/lib" "$1"; ln -s "$1"/lib/troupe/current/bin/* "$1/bin"`, other.Prefix(), h.Prefix())
}
