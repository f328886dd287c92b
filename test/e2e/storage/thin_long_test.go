//go:build integration && long

package storage_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// unsizedClaim is a PVC with the annotations that "troupe compose" sets for a volume without a size.
func unsizedClaim(name, request string) string {
	return strings.Replace(thinClaim(name, request), "annotations: {", "annotations: {compose.troupe.sh/default-size: "+request+", ", 1)
}

// expectDirectory checks whether a PVC's disk is a directory without a size limit.
func (s volumeHost) expectDirectory(claim string, want bool) {
	s.t.Helper()
	disk := s.waitVolume(claim, "has a measured disk", func(v listedVolume) bool { return v.Status != "Released" && v.Used > 0 })
	if unlimited := disk.Available == nil; unlimited != want {
		s.t.Errorf("PVC %s: unlimited is %t, want %t", claim, unlimited, want)
	}
}

func TestOnlyUnchosenAndUncountedSizesAreUnlimited(t *testing.T) {
	t.Parallel()
	const write20Mi = "dd if=/dev/zero of=/data/large bs=1M count=20 conv=fsync 2>&1 && echo written || true"
	disk := lab.NewDisk(t)
	s := volumeHost{e2e.StartWith(t, lab.Options{DataDir: filepath.Join(disk.Dir, "data")}, "busybox"), t}
	tenant := s.credential("tenant", "edit")
	startAsTenant := func(name, pvc string) {
		file := filepath.Join(t.TempDir(), "app.yaml")
		must.Succeed(t, os.WriteFile(file, []byte(pvc+podWithVolume(name, pvcSource(name))), 0o600))
		s.Troupe(append([]string{"apply", "-f", file}, tenant...)...)
	}
	startAsTenant("unsized", unsizedClaim("unsized", "100Gi"))
	startAsTenant("forged", unsizedClaim("forged", "16Mi"))
	startAsTenant("chosen", thinClaim("chosen", "16Mi"))
	s.waitPodOutput("written", "unsized", write20Mi)
	s.waitPodOutput("No space left", "chosen", write20Mi)
	s.waitPodOutput("No space left", "forged", write20Mi)
	s.expectDirectory("unsized", true)

	t.Log("df shows the host's disk, and deleting a file frees its space")
	s.waitPodOutput("written", "unsized", "dd if=/dev/zero of=/data/dump bs=1M count=128 conv=fsync && echo written")
	var before, after unix.Statfs_t
	must.Succeed(t, unix.Statfs(disk.Dir, &before))
	s.waitPodOutput(fmt.Sprint(int64(before.Blocks)*before.Bsize/1024), "unsized", "df -Pk /data")
	s.Troupe("exec", "unsized", "--", "rm", "/data/dump")
	lab.Eventually(t, e2e.Timeout, "the host has the space back", func() error {
		must.Succeed(t, unix.Statfs(disk.Dir, &after))
		if freed := (int64(after.Bfree) - int64(before.Bfree)) * after.Bsize; freed < 100<<20 {
			return fmt.Errorf("%d bytes were freed", freed)
		}
		return nil
	})

	t.Log("a restore to a new PVC gives a directory too")
	s.Troupe("volume", "repository", "default", t.TempDir())
	s.Troupe("volume", "backup", "unsized")
	s.Troupe("volume", "restore", "restored", "--of", "unsized")
	startAsTenant("restored", "")
	s.waitPodOutput("20971520", "restored", "wc -c /data/large")
	s.expectDirectory("restored", true)

	t.Log("under a quota, the annotation has no effect")
	s.Troupe("create", "quota", "storage", "--hard", "requests.storage=1Ti")
	s.waitOutput("204832Mi", "get", "quota", "storage", "-o", "jsonpath={.status.used}")
	startAsTenant("counted", unsizedClaim("counted", "100Gi"))
	s.waitPodOutput("written", "counted", write20Mi)
	s.expectDirectory("counted", false)

	t.Log("an earlier directory is reported until an import converts it")
	s.waitOutput("can exceed its size", "why", "pvc", "unsized")
	s.waitPodOutput("kept", "unsized", "rm -f /data/large; echo kept | tee /data/small")
	s.Troupe("delete", "pod", "unsized")
	archive := filepath.Join(t.TempDir(), "data.tar")
	s.Troupe("volume", "export", "unsized", archive)
	s.Troupe("volume", "import", "unsized", archive, "--replace")
	startAsTenant("unsized", "")
	s.waitPodOutput("kept", "unsized", "cat /data/small")
	s.expectDirectory("unsized", false)
	s.waitOutputLacks("can exceed its size", "why", "pvc", "unsized")
}

// The pods have no controller, so they can only recover in place.
func TestSharedThinImageBecomesWritableAfterAFullDisk(t *testing.T) {
	t.Parallel()
	disk := lab.NewDisk(t)
	s := volumeHost{e2e.StartWith(t, lab.Options{DataDir: filepath.Join(disk.Dir, "data")}, "busybox"), t}
	withSubPath := strings.Replace(podWithVolume("part", pvcSource("data")), "mountPath: /data", "mountPath: /data, subPath: part", 1)
	s.apply(thinClaim("data", "100Gi"), podWithVolume("whole", pvcSource("data")), withSubPath)
	pods := []string{"whole", "part"}
	for _, pod := range pods {
		s.waitPodOutput("synced", pod, "echo kept | dd of=/data/file conv=fsync && echo synced")
	}
	free := disk.Fill()
	s.waitPodOutput("Read-only", "whole", "(dir=$(mktemp -d /data/XXXXXX) && cd $dir && mkdir $(seq 100) && dd if=/dev/zero of=large bs=1M count=64 conv=fsync; sync) 2>&1")
	free()
	for _, pod := range pods {
		s.waitPodOutput("kept", pod, "echo new | dd of=/data/new conv=fsync && cat /data/file")
		s.waitOutput("VolumeRemounting", "describe", "pod", pod)
	}
}

// Moves, backups, restores and standby copies of running databases are as consistent for a directory as for an image.
func TestDatabasesInDirectoriesKeepWhatTheyAcknowledge(t *testing.T) {
	t.Parallel()
	const template = "  - metadata:\n"
	unsized := strings.NewReplacer("storage: 512Mi", "storage: 100Gi", "storage: 128Mi", "storage: 100Gi",
		template, template+`      annotations: {troupe.sh/thin: "true", compose.troupe.sh/default-size: 100Gi}`+"\n")
	manifest := func(t *testing.T, name string) string { return unsized.Replace(databaseManifest(t, name)) }
	checkDatabases(t, manifest, func(s volumeHost) {
		s.expectDirectory("data-postgres-0", true)
		s.expectDirectory("data-redis-0", true)
	})
}

func TestAReservedVolumeCanBeOverwrittenOnAFullBtrfs(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	volumes := filepath.Join(dir, "data", "volumes")
	t.Cleanup(func() { _ = unix.Unmount(volumes, unix.MNT_DETACH) })
	const script = `truncate -s 512M "$0"; mkfs.btrfs -q "$0"; mkdir -p "$1"; mount -o loop,compress=zstd "$0" "$1"`
	if out, err := exec.Command("sh", "-ec", script, filepath.Join(dir, "image"), volumes).CombinedOutput(); err != nil {
		t.Fatalf("create a Btrfs file system: %v: %s", err, out)
	}
	s := volumeHost{e2e.StartWith(t, lab.Options{DataDir: filepath.Dir(volumes)}, "busybox"), t}
	s.apply(claim("data", "128Mi"), podWithVolume("app", pvcSource("data")))
	const overwrite = "dd if=/dev/urandom of=/data/file bs=1M count=64 conv=notrunc,fsync && echo written"
	s.waitPodOutput("written", "app", overwrite)
	for range 3 {
		s.Exec("sh", "-c", `! head -c 512M /dev/urandom >>"$0/filler" && sync -f "$0"`, volumes)
		s.Troupe("exec", "app", "--", "sh", "-c", overwrite)
	}
	must.Succeed(t, os.Remove(filepath.Join(volumes, "filler")))
}
