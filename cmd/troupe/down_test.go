//go:build integration

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// troupeIsolated runs the command in isolation from the host's default agent directories.
func troupeIsolated(t *testing.T, socket string, args ...string) result {
	t.Helper()
	// The temporary directory, $0, stays visible: test/isolate puts it in /run.
	const isolate = `exec 3<"$0"; mount -t tmpfs none /var/lib; mount -t tmpfs none /run
mkdir -p "$0"; mount --no-canonicalize --bind /proc/self/fd/3 "$0"; exec "$@" 3<&-`
	c := exec.CommandContext(t.Context(), "unshare", append([]string{"--mount", "--", "sh", "-ec", isolate, os.TempDir(), os.Args[0]}, args...)...)
	return troupeAs(t, c, socket, "")
}

// A command with a second agent's socket leaves the first agent untouched. The agents a and b exist only as saved
// settings. failed (troupe_test.go) checks the exit code and standard error.
func TestTheSocketSelectsTheAgent(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"a", "b"} {
		d := agentdirs.Dirs{Data: filepath.Join(dir, name), Run: filepath.Join(dir, "run", name)}
		if err := os.MkdirAll(d.Data, 0o755); err != nil {
			t.Fatal(err)
		}
		err := d.Write(agentdirs.Settings{
			Node: name, RunDir: d.Run, Socket: d.Socket(), Containerd: dir + "/none.sock", PrivateContainerd: true,
			ContainerdNamespace: "test-" + name, CgroupParent: filepath.Base(dir) + name,
			Network: strings.SplitN(currentNetns(t), " ", 2)[0] + " net:[1]", // another network namespace
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	socket := filepath.Join(dir, "run", "b", "troupe.sock")
	a := filepath.Join(dir, "a")
	// The socket of b conflicts with the data directory of a, so the error names both data directories.
	for _, command := range [][]string{{"down", "--purge"}, {"leave"}, {"recover", "--cluster", "c", "--consul", "127.0.0.1:1"}, {"doctor"}} {
		troupeIsolated(t, socket, append(command, "--data-dir", a)...).failed(t, 1, filepath.Join(dir, "b"), a)
	}
	if r := troupeIsolated(t, socket, "doctor"); !strings.Contains(r.out, filepath.Join(dir, "b")) {
		t.Errorf("doctor does not check the data directory of b:\n%s", r.out)
	}
	troupeIsolated(t, socket, "down").has(t, "0 containers stopped")
	troupeIsolated(t, socket, "down", "--purge").has(t, "everything removed")
	exists := func(path string) bool { _, err := os.Stat(path); return err == nil }
	if !exists(a) || !exists(filepath.Join(dir, "run", "a")) || exists(filepath.Join(dir, "b")) || exists(filepath.Join(dir, "run", "b")) {
		t.Error("want the directories of a kept, and those of b removed")
	}
	// The purge has deleted the settings that linked the socket to a data directory.
	troupeIsolated(t, socket, "down", "--purge").failed(t, 1, "cannot determine whether the socket "+socket+" belongs to")
}

func currentNetns(t *testing.T) string {
	t.Helper()
	here, err := agentdirs.Network()
	if err != nil {
		t.Fatal(err)
	}
	return here
}

// The transcripts are commands with their expected output (see TestVerbs). They check that "troupe down" takes the data
// directory from --config unless --data-dir overrides it, and rejects an unknown configuration key.
func TestVerbsAsRoot(t *testing.T) { replayTranscripts(t, "testdata/verbs/root") }
