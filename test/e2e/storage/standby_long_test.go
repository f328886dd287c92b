//go:build integration && long

package storage_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// keeperClaim is the PVC of the first pod of keeperStatefulSet. In that StatefulSet (claims_test.go), the pod keeper-N
// mounts the PVC data-keeper-N at /data.
const keeperClaim = "data-keeper-0"

// writeAndCopy writes text to a pod's volume, and waits until the standby copy on node has it.
func (s volumeHost) writeAndCopy(pod, text, node string) {
	s.t.Helper()
	s.waitPodOutput(text, pod, "echo "+text+" >/data/file && sync /data/file && cat /data/file")
	written := time.Now()
	s.waitVolume("data-"+pod, "is copied to "+node, func(v listedVolume) bool { return v.CopyOn == node && v.Copied.After(written) })
}

// A standby copy is a periodic copy of a local volume, the primary, on another node. A primary that was rolled
// back must not overwrite its newer copy. Automatic failover needs a fenced pod, which its own node kills when it
// is cut off, so that there are never two writers.
func TestStandbyCopiesSurviveNodeFaults(t *testing.T) {
	t.Parallel()
	snapshot := filepath.Join(t.TempDir(), "volumes")
	// A node is unreachable after 8 s without a heartbeat, and kills its fenced pods after 15 s. Unplug is a power cut.
	c := e2e.NewDetectingCluster(t, "silence: 8s, lease: 15s")
	c.Containerd = nil // nodes are powered off
	// The cluster has one server (m1) and two workers (m2, m3).
	c.Start(1, 2)
	s, m2, m3 := volumeHost{c.Hosts[0], t}, c.Hosts[1], c.Hosts[2]
	s.LoadImages("busybox")
	s.Troupe("cordon", "m1", "m3")
	s.apply(keeperStatefulSet(1))
	e2e.WaitReady(t, s.Host, "keeper", 1)
	s.Troupe("uncordon", "m3")
	s.Troupe("annotate", "pvc", keeperClaim, "troupe.sh/copy-schedule=@every 2s")
	s.writeAndCopy("keeper-0", "older", "m3")

	t.Log("the primary is restored from a snapshot")
	volumes := filepath.Join(m2.Data, "volumes")
	m2.Unplug()
	s.Exec("cp", "-a", volumes, snapshot)
	m2.Up()
	s.writeAndCopy("keeper-0", "newer", "m3")
	m2.Unplug()
	if err := os.RemoveAll(volumes); err != nil {
		t.Fatal(err)
	}
	s.Exec("cp", "-a", snapshot, volumes)
	m2.Up()
	s.waitVolumeStatus(keeperClaim, "DataRolledBack")
	s.waitPodOutput("older", "keeper-0", "cat /data/file")
	s.waitOutput("troupe volume failover --force", "why", "pvc", keeperClaim)
	s.Troupe("volume", "failover", "--force", keeperClaim)
	s.waitPodOutput("newer", "keeper-0", "cat /data/file")
	s.writeAndCopy("keeper-0", "third", "m2")

	t.Log("the standby's node dies, and the PVC turns on automatic failover")
	s.Troupe("uncordon", "m1")
	m2.Unplug()
	s.Troupe("annotate", "pvc", keeperClaim, "troupe.sh/failover-after=1s")
	// Fencing is set up when a pod starts. Annotating the running pod is not enough, so it must be replaced.
	s.waitOutput("pod keeper-0 started without fencing", "why", "pvc", keeperClaim)
	s.Troupe("annotate", "pod", "keeper-0", "troupe.sh/at-most-once=true")
	s.waitOutput("does not confirm that its pods are fenced", "why", "pvc", keeperClaim)
	s.Troupe("delete", "pod", "keeper-0")
	s.waitOutput("FailoverActive", "events")
	s.writeAndCopy("keeper-0", "fourth", "m1")

	t.Log("the primary is cut off")
	old := e2e.ContainerID(e2e.Pod(t, s.Host, "keeper-0"))
	c.Net.Cut(m3)
	s.waitOutput("m1", "get", "pod", "keeper-0", "-o", "jsonpath={.spec.nodeName}")
	if _, running := e2e.Tasks(m3)[old]; running {
		t.Error("the pod was replaced while it was still running")
	}
	s.waitPodOutput("fourth", "keeper-0", "cat /data/file")
}

// The node stays up, but its disk returns I/O errors. The PVC with failover-after moves by itself, and for the
// other, "troupe why" gives the commands.
func TestVolumesFailOverFromDeadDisk(t *testing.T) {
	t.Parallel()
	disk := lab.NewDisk(t)
	c := e2e.NewDetectingCluster(t, "silence: 8s, lease: 15s")
	c.Containerd = nil // its data is on the disk too
	c.Start(1, 0)
	m2 := c.Host("m2")
	m2.Data = filepath.Join(disk.Dir, "data")
	c.Invite(m2, "node")
	m2.Up()
	s := volumeHost{c.Hosts[0], t}
	s.LoadImages("busybox")
	s.Troupe("cordon", "m1")
	s.apply(claim(keeperClaim, "32Mi"))
	s.Troupe("annotate", "pvc", keeperClaim, "troupe.sh/failover-after=1s")
	s.apply(keeperStatefulSet(2))
	e2e.WaitReady(t, s.Host, "keeper", 2)
	s.Troupe("uncordon", "m1")
	s.Troupe("annotate", "pvc", "--all", "troupe.sh/copy-schedule=@every 2s")
	s.waitOutput("FailoverActive", "events")
	s.writeAndCopy("keeper-0", "automatic", "m1")
	s.writeAndCopy("keeper-1", "manual", "m1")

	disk.Fail()
	defer disk.CutPower(m2)
	s.waitOutput("m1", "get", "pod", "keeper-0", "-o", "jsonpath={.spec.nodeName}")
	s.waitPodOutput("automatic", "keeper-0", "cat /data/file")
	s.waitOutput("troupe volume failover -n default data-keeper-1", "why", "pvc", "data-keeper-1")
	s.waitOutput("troupe volume failover -n default data-keeper-1", "why", "pod", "keeper-1")
	s.waitOutput("troupe volume failover -n default data-keeper-1", "why")
	s.waitOutput("out-of-service", "why", "pvc", "data-keeper-1")
	s.Troupe("taint", "node", "m2", "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute")
	s.Troupe("volume", "failover", "data-keeper-1")
	s.waitPodOutput("manual", "keeper-1", "cat /data/file")
}
