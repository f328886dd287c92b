//go:build integration

package teardown

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/volume/external"
)

const stagedVolume = "plugins/kubernetes.io/csi/driver/staged"

func podVolume(uid, plugin string) string {
	return "pods/" + uid + "/volumes/kubernetes.io~" + plugin + "/" + uid
}

// withMounts returns the removal of a dead agent that has left mounts in its kubelet directory.
func withMounts(t *testing.T, paths ...string) *removal {
	t.Helper()
	dir, dirs := t.TempDir(), agentdirs.Dirs{Data: t.TempDir(), Run: t.TempDir()}
	t.Cleanup(func() { must.Succeed(t, unmountUnder(dir)) })
	must.Succeed(t, os.Symlink(dir, filepath.Join(dirs.Data, "kubelet")), os.Symlink(dirs.Data, filepath.Join(dir, external.OwnerLink)))
	for _, path := range paths {
		path = filepath.Join(dir, path)
		must.Succeed(t, os.MkdirAll(path, 0o700), unix.Mount("ramfs", path, "ramfs", 0, ""))
	}
	return &removal{Agent: &Agent{Dirs: dirs, Settings: agentdirs.Settings{PrivateContainerd: true}}}
}

func recordPod(t *testing.T, r *removal, uid, priority string) {
	t.Helper()
	record := `{"Pod": {"metadata": {"uid": "` + uid + `"}, "spec": {"priority": ` + priority + `}}}`
	dir := r.Dirs.ExternalMounts()
	must.Succeed(t, os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, uid+".json"), []byte(record), 0o600))
}

// expectFlushes runs stopVolumeUsers with a fake sync(1), and checks how often it flushes each volume.
func expectFlushes(t *testing.T, r *removal, want map[string]int) {
	t.Helper()
	program := filepath.Join(t.TempDir(), "sync")
	must.Succeed(t, os.WriteFile(program, []byte("#!/bin/sh\necho \"$2\" >>\"$0.log\"\n"), 0o700))
	t.Setenv("PATH", filepath.Dir(program))
	must.Succeed(t, r.stopVolumeUsers(t.Context()))
	log, err := os.ReadFile(program + ".log")
	must.Succeed(t, err)
	for path, n := range want {
		if got := strings.Count(string(log), path); got != n {
			t.Errorf("%s was flushed %d times, want %d", path, got, n)
		}
	}
	if r.hasExternalVolumes() {
		t.Error("a volume is still mounted")
	}
}

func TestOnlyVolumesThatAPodMayServeNeedAnOrder(t *testing.T) {
	for path, want := range map[string]bool{
		stagedVolume:                                     true,
		podVolume("app", "csi"):                          true,
		podVolume("app", "nfs"):                          true,
		podVolume("app", "iscsi"):                        true,
		podVolume("app", "local-volume"):                 false,
		"plugins/kubernetes.io/local-volume/mounts/disk": false,
	} {
		r := withMounts(t, path)
		recordPod(t, r, "app", "0")
		if got := r.hasExternalVolumes(); got != want {
			t.Errorf("%s: %t, want %t", path, got, want)
		}
	}
}

func TestAStagedVolumeWithoutAPodIsFlushed(t *testing.T) {
	expectFlushes(t, withMounts(t, stagedVolume), map[string]int{stagedVolume: 1})
}

// The mounted volumes are flushed at the start and after each priority.
func TestVolumesAreUnmountedBeforeTheNextPriority(t *testing.T) {
	app, server := podVolume("app", "nfs"), podVolume("server", "csi")
	r := withMounts(t, app, server)
	recordPod(t, r, "app", "null")
	recordPod(t, r, "server", "1000")
	expectFlushes(t, r, map[string]int{app: 2, server: 3})
}

func TestAFlushTimeoutPostponesTheUnmount(t *testing.T) {
	r := withMounts(t, podVolume("app", "nfs"))
	recordPod(t, r, "app", "0")
	var warnings strings.Builder
	r.Warnings = &warnings
	expired, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	must.Succeed(t, r.stopVolumeUsers(expired))
	if !r.hasExternalVolumes() || !strings.Contains(warnings.String(), "may lose") {
		t.Errorf("mounted: %t, warnings: %q; want a mounted volume and a warning", r.hasExternalVolumes(), &warnings)
	}
}
