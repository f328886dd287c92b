//go:build integration && long

package storage_test

import (
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/hostfs/hostfstest"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	// writeFiles replaces a volume's test files, and records their checksums for verifyFiles.
	writeFiles = `set -e; cd /data; mkdir -p files; head -c 3000001 /dev/urandom >files/random; ln -f files/random files/link
		dd if=/dev/urandom of=files/sparse bs=4k count=1 seek=1000; md5sum files/* >sums; sync sums files files/*; echo written`
	verifyFiles = `cd /data && md5sum -c sums >/dev/null && test files/link -ef files/random && md5sum <sums`
)

// smallVolumes names one PVC for each storage format. Each PVC has a StatefulSet of the same name.
var smallVolumes = []string{"reserved", "thin", "directory"}

func appWithClaim(name string) string {
	return fmt.Sprintf(`---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: %[1]s}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: c, image: "busybox:1.28", args: [sleep, "3600"], volumeMounts: [{name: data, mountPath: /data}]}]
      volumes: [{name: data, %s}]
`, name, pvcSource(name))
}

// crowdedCluster is a server and a worker, whose data directories are on mostly full disks of 4 GiB. Volumes must leave
// about 490 MiB free on each.
type crowdedCluster struct {
	volumeHost                 // the server, m1
	disk       hostfstest.Disk // of the server
	worker     *lab.Host
	checksums  map[string]string // by PVC
}

func TestVolumesBehaveAlikeOnMostlyFullFileSystems(t *testing.T) {
	t.Parallel()
	for _, fsType := range hostfstest.Reserving {
		t.Run(fsType, func(t *testing.T) {
			t.Parallel()
			c := startCrowdedCluster(t, fsType)
			for _, step := range []struct {
				name string
				run  func(crowdedCluster)
			}{
				{"create and refuse", crowdedCluster.createAndRefuse},
				{"expand", crowdedCluster.expand},
				{"delete and undelete", crowdedCluster.deleteAndUndelete},
				{"restart and fstrim", crowdedCluster.restartAndTrim},
				{"another program fills the disk", crowdedCluster.survivesFullDisk},
				{"delete permanently", crowdedCluster.deletePermanently},
				{"volumes fill the disk", crowdedCluster.freesFullDisk},
				{"back up and restore", crowdedCluster.backUpAndRestore},
				{"move and fail over", crowdedCluster.moveAndFailOver},
				{"export, import and convert", crowdedCluster.exportAndImport},
			} {
				c.subtest(step.name, func(s volumeHost) { step.run(crowdedCluster{s, c.disk, c.worker.For(s.t), c.checksums}) })
				if t.Failed() { // each step builds on the last
					return
				}
			}
		})
	}
}

func startCrowdedCluster(t *testing.T, fsType string) crowdedCluster {
	disks := []hostfstest.Disk{hostfstest.New(t, fsType, "4G"), hostfstest.New(t, fsType, "4G")}
	backups := t.TempDir()
	c := e2e.NewDetectingCluster(t, "silence: 20s, lease: 30s")
	c.Containerd = nil // its data is on the disks too
	for i, disk := range disks {
		h := c.Host(fmt.Sprint("m", i+1))
		h.Data = filepath.Join(disk.Dir, "data")
		if i > 0 {
			c.Invite(h, "node")
		}
		h.Up()
		c.Hosts = append(c.Hosts, h)
	}
	s := volumeHost{c.Hosts[0], t}
	s.LoadImages("busybox")
	s.Troupe("cordon", "m2")
	s.Troupe("volume", "repository", "default", backups)
	s.expectDoctor("OK", "supports preallocation")
	disks[0].Leave(t, 1500<<20)
	disks[1].Leave(t, 750<<20)
	return crowdedCluster{s, disks[0], c.Hosts[1], map[string]string{}}
}

// expectDoctor checks the status of the finding that contains text.
func (s volumeHost) expectDoctor(status, text string) {
	s.t.Helper()
	out, stderr, _ := s.TryTroupe("", "doctor", "--data-dir", s.Data, "--run-dir", s.Run)
	for line := range strings.Lines(out) {
		if strings.Contains(line, status) && strings.Contains(line, text) {
			return
		}
	}
	s.t.Errorf("troupe doctor does not report %q as %s: %s%s", text, status, out, stderr)
}

func (c crowdedCluster) shell(app, script string) string {
	c.t.Helper()
	return c.Troupe("exec", app+"-0", "--", "sh", "-c", script)
}

func (c crowdedCluster) write(apps ...string) {
	c.t.Helper()
	for _, app := range apps {
		c.waitPodOutput("written", app+"-0", writeFiles)
		c.checksums[app] = strings.Fields(c.shell(app, verifyFiles))[0]
	}
}

func (c crowdedCluster) verify(apps ...string) {
	c.t.Helper()
	for _, app := range apps {
		c.waitPodOutput(c.checksums[app], app+"-0", verifyFiles)
	}
}

func (c crowdedCluster) stop(app string) {
	c.t.Helper()
	c.Troupe("delete", "statefulset", app, "--cascade=foreground")
}

// expectFreed runs f, and waits until the server's free space has changed by about wantMiB.
func (c crowdedCluster) expectFreed(wantMiB int64, f func()) {
	c.t.Helper()
	const tolerance = 30
	before := c.disk.Free(c.t)
	f()
	lab.Eventually(c.t, e2e.Timeout, fmt.Sprintf("the free space changes by %d MiB", wantMiB), func() error {
		if got := (c.disk.Free(c.t) - before) >> 20; got < wantMiB-tolerance || got > wantMiB+tolerance {
			return fmt.Errorf("it has changed by %d MiB", got)
		}
		return nil
	})
}

// From here on, the PVC "large" is larger than the disk's free space.
func (c crowdedCluster) createAndRefuse() {
	c.apply(claim("reserved", "32Mi"), thinClaim("thin", "100Gi"), unsizedClaim("directory", "100Gi"))
	for _, app := range smallVolumes {
		c.apply(appWithClaim(app))
	}
	c.write(smallVolumes...)
	c.expectFreed(-768, func() {
		c.apply(claim("large", "768Mi"), appWithClaim("large"))
		c.write("large")
		c.apply(claim("excess", "300Mi"), podWithVolume("excess", pvcSource("excess")))
		c.waitOutput("are left for volumes", "why", "pod", "excess")
	})
	c.Troupe("delete", "pod/excess", "pvc/excess")
	c.Troupe("volume", "backup", "large")
	c.expectFailure("not enough space", "volume", "restore", "large")
	c.verify("large")
}

func (c crowdedCluster) expand() {
	c.expectFreed(-64, func() {
		c.Troupe("patch", "pvc", "large", "-p", `{"spec": {"resources": {"requests": {"storage": "832Mi"}}}}`)
	})
	c.Troupe("delete", "pod", "large-0") // an agent without CAP_SYS_RESOURCE cannot expand online
	c.waitOutput("832Mi", "get", "pvc", "large", "-o", "jsonpath={.status.capacity.storage}")
	c.verify("large")
}

func (c crowdedCluster) deleteAndUndelete() {
	const unused = 795
	c.expectFreed(unused, func() {
		c.stop("large")
		c.Troupe("delete", "pvc", "large")
		c.waitVolumeStatus("large", "Deleted")
	})
	c.expectFreed(-unused, func() {
		c.Troupe("volume", "undelete", "large")
		c.apply(appWithClaim("large"))
		c.verify("large")
	})
}

func (c crowdedCluster) restartAndTrim() {
	c.expectFreed(0, func() {
		for _, stop := range []func(){c.Kill, c.Reboot} {
			stop()
			c.Up()
			c.verify("large")
			c.verify(smallVolumes...)
		}
		root := filepath.Dir(c.waitVolumeStatus("large", "Bound").Path)
		c.Exec("nsenter", "--mount", "--target", strconv.Itoa(c.PID()), "fstrim", root)
	})
}

func (c crowdedCluster) survivesFullDisk() {
	release := sync.OnceFunc(c.disk.Leave(c.t, 0))
	defer release()
	// More than the size before the expansion, an overwrite, and the rest up to the limit.
	c.shell("large", "dd if=/dev/zero of=/data/fill bs=1M count=770 conv=fsync")
	c.shell("large", "dd if=/dev/urandom of=/data/fill bs=1M count=32 conv=notrunc,fsync")
	c.waitPodOutput("No space left", "large-0", "dd if=/dev/zero of=/data/rest bs=1M count=64 2>&1; sync /data/rest")
	c.verify("large")
	c.waitPodOutput("Read-only", "thin-0", "dd if=/dev/zero of=/data/dump bs=1M count=64 conv=fsync 2>&1; true")
	release()
	c.waitPodOutput("writable", "thin-0", "touch /data/dump && rm /data/dump && echo writable")
	c.verify(smallVolumes...)
}

func (c crowdedCluster) deletePermanently() {
	c.expectFreed(832, func() {
		c.stop("large")
		c.Troupe("delete", "pvc", "large")
		c.Troupe("delete", "pv", c.waitVolumeStatus("large", "Deleted").Volume)
	})
	c.disk.Leave(c.t, 800<<20)
}

func (c crowdedCluster) freesFullDisk() {
	defer c.disk.Leave(c.t, 150<<20)()
	for _, app := range []string{"thin", "directory"} {
		c.expectFreed(0, func() {
			c.shell(app, `mkdir /data/dumps; for i in $(seq 40); do dd if=/dev/urandom of=/data/dumps/$i bs=1M count=8 conv=fsync || exit 0; done; exit 1`)
			if free := c.disk.Free(c.t) >> 20; free > 64 {
				c.t.Fatalf("the writes to %s failed with %d MiB free", app, free)
			}
			c.waitOutput("dumps", "volume", "du", app)
			c.Troupe("volume", "rm-files", app, "dumps")
		})
		c.verify(app)
		c.write(app)
	}
}

func (c crowdedCluster) backUpAndRestore() {
	c.Troupe("wait", "node/m1", "--for=condition=DiskPressure=false", "--timeout=3m")
	for _, app := range smallVolumes {
		c.write(app)
		c.Troupe("volume", "backup", app)
		c.shell(app, "rm /data/files/random")
		c.Troupe("volume", "restore", app)
	}
	c.verify(smallVolumes...)
}

func (c crowdedCluster) moveAndFailOver() {
	c.Troupe("uncordon", "m2")
	for _, app := range smallVolumes {
		c.Troupe("volume", "move", app, "--to", "m2")
	}
	c.verify(smallVolumes...)
	c.Troupe("annotate", "pvc", "--all", "troupe.sh/copy-schedule=@every 5s")
	for range 2 { // the second copy sends only changes
		c.write(smallVolumes...)
		written := time.Now()
		for _, app := range smallVolumes {
			c.waitVolume(app, "is copied to m1", func(v listedVolume) bool { return v.CopyOn == "m1" && v.Copied.After(written) })
		}
	}
	c.worker.Unplug()
	c.Troupe("wait", "node/m2", "--for=condition=Ready=Unknown", "--timeout=3m")
	c.Troupe("taint", "node", "m2", "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute")
	for _, app := range smallVolumes {
		c.Troupe("volume", "failover", app)
	}
	c.Troupe("annotate", "pvc", "--all", "troupe.sh/copy-schedule-")
	c.verify(smallVolumes...)
}

func (c crowdedCluster) exportAndImport() {
	reimport := func(app string) {
		archive := filepath.Join(c.t.TempDir(), "data.tar")
		c.Troupe("volume", "export", app, archive)
		c.shell(app, "rm /data/files/random")
		c.stop(app)
		c.Troupe("volume", "import", app, archive, "--replace")
		c.apply(appWithClaim(app))
		c.verify(app)
	}
	for _, app := range smallVolumes {
		reimport(app)
	}
	c.waitVolume("thin", "is an image", func(v listedVolume) bool { return len(v.Pods) > 0 && v.Available != nil })
	c.apply(unsizedClaim("thin", "100Gi"))
	reimport("thin")
	c.waitVolume("thin", "is a directory", func(v listedVolume) bool { return len(v.Pods) > 0 && v.Used > 0 && v.Available == nil })
}

func TestVolumesWorkAndDoctorWarnsWithoutReservations(t *testing.T) {
	t.Parallel()
	disk := hostfstest.New(t, "ext3", "2G")
	s := volumeHost{e2e.StartWith(t, lab.Options{DataDir: filepath.Join(disk.Dir, "data")}, "busybox"), t}
	s.expectDoctor("WARN", "cannot reserve space")
	s.apply(claim("first", "1Gi"), podWithVolume("first", pvcSource("first")))
	s.waitPodOutput("written", "first", writeFiles)
	s.apply(claim("second", "1Gi"), podWithVolume("second", pvcSource("second")))
	s.waitOutput("are left for volumes", "why", "pod", "second")
}
