//go:build integration && long

package storage_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// unsizedClaim is a PVC as "troupe compose" creates it for a volume without a size, but with a request of 16Mi.
func unsizedClaim(name string) string {
	return strings.Replace(thinClaim(name, "16Mi"), "annotations: {", "annotations: {compose.troupe.sh/default-size: 16Mi, ", 1)
}

func TestOnlyUnchosenAndUncountedSizesAreUnlimited(t *testing.T) {
	t.Parallel()
	const exceedSize = "dd if=/dev/zero of=/data/large bs=1M count=20 conv=fsync 2>&1 && echo written || true"
	s := volumeHost{e2e.StartWith(t, lab.Options{}, "busybox"), t}
	tenant := s.credential("tenant", "edit")
	startAsTenant := func(name, pvc string) {
		file := filepath.Join(t.TempDir(), "app.yaml")
		must.Succeed(t, os.WriteFile(file, []byte(pvc+podWithVolume(name, pvcSource(name))), 0o600))
		s.Troupe(append([]string{"apply", "-f", file}, tenant...)...)
	}
	startAsTenant("unsized", unsizedClaim("unsized"))
	startAsTenant("chosen", thinClaim("chosen", "16Mi"))
	s.waitPodOutput("written", "unsized", exceedSize)
	s.waitPodOutput("No space left", "chosen", exceedSize)

	t.Log("a backup that exceeds the request is restored to a new PVC")
	s.Troupe("volume", "repository", "default", t.TempDir())
	s.Troupe("volume", "backup", "unsized")
	s.Troupe("volume", "restore", "restored", "--of", "unsized")
	startAsTenant("restored", "")
	s.waitPodOutput("20971520", "restored", "wc -c /data/large")

	t.Log("under a quota, the annotation has no effect")
	s.Troupe("create", "quota", "storage", "--hard", "requests.storage=1Gi")
	s.waitOutput("48Mi", "get", "quota", "storage", "-o", "jsonpath={.status.used}")
	startAsTenant("counted", unsizedClaim("counted"))
	s.waitPodOutput("No space left", "counted", exceedSize)

	t.Log("an earlier directory is reported until an import converts it")
	s.waitOutput("can exceed its size", "why", "pvc", "unsized")
	s.waitPodOutput("kept", "unsized", "rm -f /data/large; echo kept | tee /data/small")
	s.Troupe("delete", "pod", "unsized")
	archive := filepath.Join(t.TempDir(), "data.tar")
	s.Troupe("volume", "export", "unsized", archive)
	s.Troupe("volume", "import", "unsized", archive, "--replace")
	startAsTenant("unsized", "")
	s.waitPodOutput("kept", "unsized", "cat /data/small")
	s.waitPodOutput("No space left", "unsized", exceedSize)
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
	}
}
