package poddir_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
	"github.com/troupe-sh/troupe/runtime/poddir"
)

func put(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// An Ending is the progress of a pod's termination: the grace period that is left, and the containers that have had
// their preStop hook and their signal. Each poddir.New is a restarted agent.
func TestGraceOutlivesTheAgent(t *testing.T) {
	data := t.TempDir()
	const uid types.UID = "0e1f"
	if _, ok, err := poddir.New(data, slog.Default()).Ending(t.Context(), uid); ok || err != nil {
		t.Fatalf("grace of a pod that has no record: %v, %v", ok, err)
	}
	was := pod.Ending{Left: time.Hour, Hooked: []string{"c"}, Signaled: []string{"a", "b"}}
	if err := poddir.New(data, slog.Default()).SaveEnding(t.Context(), uid, was); err != nil {
		t.Fatal(err)
	}
	end, ok, err := poddir.New(data, slog.Default()).Ending(t.Context(), uid)
	if !ok || err != nil || end.Left > time.Hour || end.Left < time.Minute || !slices.Equal(end.Hooked, was.Hooked) || !slices.Equal(end.Signaled, was.Signaled) {
		t.Errorf("got %+v, %v, %v; want %+v, less the time that has passed", end, ok, err, was)
	}

	// A record from another boot is ignored.
	file := filepath.Join(data, "pods", string(uid), "grace")
	put(t, file, `{"boot":"another","end":1}`)
	if _, ok, err := poddir.New(data, slog.Default()).Ending(t.Context(), uid); ok || err != nil {
		t.Errorf("grace of an earlier boot: %v, %v", ok, err)
	}
	put(t, file, `{"boot":`)
	if _, ok, err := poddir.New(data, slog.Default()).Ending(t.Context(), uid); ok || err == nil {
		t.Errorf("a truncated record: %v, %v; want an error", ok, err)
	}
}

// Pods lists the UIDs that have logs (u1) or a termination record (u2 and u3). Volumes are not this package's to
// remove.
func TestPodsAndRemove(t *testing.T) {
	data := t.TempDir()
	d := poddir.New(data, slog.Default())
	put(t, filepath.Join(poddir.LogDir(data), "default_web_u1", "c", "0.log"), "")
	put(t, filepath.Join(data, "pods", "u3", "volumes", "x"), "")
	if err := d.SaveEnding(t.Context(), "u2", pod.Ending{}); err != nil {
		t.Fatal(err)
	}
	if err := d.SaveEnding(t.Context(), "u3", pod.Ending{}); err != nil {
		t.Fatal(err)
	}
	uids, err := d.Pods(t.Context())
	if want := []types.UID{"u1", "u2", "u3"}; err != nil || !slices.Equal(uids, want) {
		t.Errorf("pods %v, %v; want %v", uids, err, want)
	}
	for range 2 { // a second time changes nothing
		for _, uid := range uids {
			if err := d.Remove(t.Context(), uid); err != nil {
				t.Error(err)
			}
		}
	}
	if uids, err = d.Pods(t.Context()); err != nil || len(uids) > 0 {
		t.Errorf("pods %v, %v; want none", uids, err)
	}
	if _, err := os.Stat(filepath.Join(data, "pods", "u2")); !os.IsNotExist(err) {
		t.Errorf("the empty directory is still there: %v", err)
	}
	if _, err := os.Stat(filepath.Join(data, "pods", "u3", "volumes", "x")); err != nil {
		t.Errorf("Remove deleted a volume's file: %v", err)
	}
	for _, uid := range []types.UID{"", "../x"} {
		if err := d.Remove(t.Context(), uid); err == nil {
			t.Errorf("Remove accepted the invalid UID %q", uid)
		}
	}
}

// As in kubelet, the message is the last 4096 bytes of the file, or the last 2048 of a failed container's log.
func TestTerminationMessage(t *testing.T) {
	dir := t.TempDir()
	d := poddir.New(dir, slog.Default())
	message, log := filepath.Join(dir, "message"), filepath.Join(dir, "0.log")
	var lines strings.Builder
	for range 100 {
		lines.WriteString("2026-01-02T03:04:05.000000006Z stderr F " + strings.Repeat("x", 50) + "\n")
	}
	put(t, log, lines.String()+"2026-01-02T03:04:05.000000006Z stderr F no such file\n")
	put(t, filepath.Join(dir, "secret"), "of the machine")
	failed := container.Container{ID: "c", TerminationMessagePath: message, LogPath: log, ExitKnown: true, ExitCode: 1}
	done := failed
	done.ExitCode = 0
	const file, fallback = corev1.TerminationMessageReadFile, corev1.TerminationMessageFallbackToLogsOnError

	if got := d.TerminationMessage(t.Context(), failed, file); got != "" {
		t.Errorf("without a file: %q", got)
	}
	if got := d.TerminationMessage(t.Context(), done, fallback); got != "" {
		t.Errorf("a successful container has the message %q, want none", got)
	}
	got := d.TerminationMessage(t.Context(), failed, fallback)
	if !strings.HasSuffix(got, "no such file\n") || len(got) != 2048 {
		t.Errorf("the end of the log: %d bytes, %q", len(got), got)
	}
	if err := os.Symlink(filepath.Join(dir, "secret"), message); err != nil {
		t.Fatal(err)
	}
	if got := d.TerminationMessage(t.Context(), failed, file); got != "" {
		t.Errorf("read through a link that the container created: %q", got)
	}
	if err := os.Remove(message); err != nil {
		t.Fatal(err)
	}
	put(t, message, "start"+strings.Repeat("y", 5000))
	if got := d.TerminationMessage(t.Context(), failed, fallback); got != strings.Repeat("y", 4096) {
		t.Errorf("the message is %d bytes, want the last 4096", len(got))
	}
}
