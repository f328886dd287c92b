//go:build integration && long

package storage_test

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// startFoldersDriver runs the test's CSI driver on every node, in the pod driver-NODE. Each node's volumes share 16Mi.
func startFoldersDriver(t *testing.T, c *lab.Cluster) volumeHost {
	s := volumeHost{c.Hosts[0], t}
	for _, h := range c.Hosts {
		h.LoadImages("busybox", "csi-driver")
		onHost := strings.NewReplacer("{name: driver}", "{name: driver-"+h.Name+"}", "nodeName: m2", "nodeName: "+h.Name,
			"emptyDir: {}", "emptyDir: {medium: Memory, sizeLimit: 16Mi}")
		s.apply(onHost.Replace(fmt.Sprintf(csiDriver, h.KubeletDir())))
		s.waitOutput(h.Name, "get", "nodes", "-l", "folders.troupe.test/shelf=top")
	}
	return s
}

// foldersVolume returns a PersistentVolume of the test's CSI driver that both nodes can attach, with its PVC.
func foldersVolume(name string) string {
	return strings.Replace(staticVolume(name, "Filesystem", "csi: {driver: folders.troupe.test, volumeHandle: "+name+"}"), "[m2]", "[m1, m2]", 1)
}

// confirmAttachments waits until the VolumeAttachments are exactly want, each as VOLUME@NODE in alphabetical order.
// It then marks them as attached, as a driver's attacher does.
func (s volumeHost) confirmAttachments(timeout time.Duration, want ...string) {
	s.t.Helper()
	attachments := s.Client().StorageV1().VolumeAttachments()
	lab.Eventually(s.t, timeout, fmt.Sprint("the attachments are ", want), func() error {
		list, err := attachments.List(s.t.Context(), metav1.ListOptions{})
		if err != nil {
			return err
		}
		var got []string
		for _, a := range list.Items {
			got = append(got, *a.Spec.Source.PersistentVolumeName+"@"+a.Spec.NodeName)
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			return fmt.Errorf("they are %v", got)
		}
		return nil
	})
	for attachment := range strings.FieldsSeq(s.Troupe("get", "volumeattachments", "-o", "name")) {
		s.Troupe("patch", attachment, "--subresource=status", "-p", `{"status": {"attached": true}}`)
	}
}

// waitFillingUp waits until m2 reports all statistics of a PVC, and the condition of the alert
// KubePersistentVolumeFillingUp has the wanted value.
func (s volumeHost) waitFillingUp(claim string, want bool) {
	s.t.Helper()
	series := regexp.MustCompile(`kubelet_volume_stats_(\w+)\{namespace="default",persistentvolumeclaim="` + claim + `"\} (\S+)`)
	lab.Eventually(s.t, e2e.Timeout, fmt.Sprintf("PVC %s is filling up: %t", claim, want), func() error {
		page, stderr, _ := s.TryTroupe("", "get", "--raw", "/api/v1/nodes/m2/proxy/metrics")
		stats := map[string]float64{}
		for _, match := range series.FindAllStringSubmatch(page, -1) {
			stats[match[1]], _ = strconv.ParseFloat(match[2], 64)
		}
		fillingUp := stats["available_bytes"]/stats["capacity_bytes"] < 0.03 && stats["used_bytes"] > 0
		complete := len(stats) == 6 && stats["inodes_used"] > 0
		if !complete || fillingUp != want {
			time.Sleep(time.Second)
			return fmt.Errorf("got %v %s", stats, stderr)
		}
		return nil
	})
}

func TestCSIVolumesHaveStatistics(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 1, 1)
	s := startFoldersDriver(t, c)
	s.Troupe("cordon", "m1")
	s.Troupe("get", "--raw", "/api/v1/nodes/m2/proxy/metrics") // the mounter has no volume yet
	s.apply(foldersVolume("data"), podWithVolume("writer", pvcSource("data")), podWithVolume("reader", pvcSource("data")),
		foldersVolume("hung"), podWithVolume("hung", pvcSource("hung")),
		claim("built-in", "32Mi"), podWithVolume("built-in", pvcSource("built-in")))
	s.confirmAttachments(e2e.Timeout, "data@m2", "hung@m2")
	s.waitPodOutput("done", "hung", "touch /data/hang-stats && echo done")
	s.waitFillingUp("built-in", false)
	s.waitFillingUp("data", false)
	s.waitOutput("hanging: hung", "logs", "driver-m2")

	s.waitPodOutput("No space left", "writer", "dd if=/dev/zero of=/data/full bs=1M count=20 2>&1; true")
	s.waitFillingUp("data", true)
	s.Troupe("exec", "writer", "--", "rm", "/data/full")
	c.Hosts[1].Kill()
	c.Hosts[1].Up()
	s.waitFillingUp("data", false)

	s.Troupe("delete", "pods", "writer", "reader", "hung")
	if page := s.Troupe("get", "--raw", "/api/v1/nodes/m2/proxy/metrics"); strings.Contains(page, `persistentvolumeclaim="data"`) {
		t.Error("an unmounted volume still has statistics")
	}
}

// failoverWorkload returns a workload whose pod has a CSI volume, and tolerates an unreachable node for five seconds.
func failoverWorkload(kind, name, image string) string {
	return foldersVolume(name) + fmt.Sprintf(`---
apiVersion: apps/v1
kind: %s
metadata: {name: %s}
spec:
  selector: {matchLabels: {app: %[2]s}}
  template:
    metadata: {labels: {app: %[2]s}}
    spec:
      terminationGracePeriodSeconds: 0
      tolerations: [{key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 5}]
      containers: [{name: c, image: %[3]q, imagePullPolicy: Never, args: [sleep, "3600"], volumeMounts: [{name: data, mountPath: /data}]}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: %[2]s}}]
`, kind, name, image)
}

// Only the pod that is deleted by force, as Longhorn does it, loses its volume. The pod "waiting" has no running
// container, for which Kubernetes would force a detach.
func TestACSIVolumeLeavesALostNodeOnlyAfterItsPod(t *testing.T) {
	t.Parallel()
	const forcedDetachDelay = 6 * time.Minute
	c := e2e.StartCluster(t, 1, 1)
	s := startFoldersDriver(t, c)
	s.Troupe("cordon", "m1")
	s.apply(failoverWorkload("StatefulSet", "forced", "busybox:1.28"),
		failoverWorkload("Deployment", "running", "busybox:1.28"), failoverWorkload("Deployment", "waiting", "missing:1"))
	s.confirmAttachments(e2e.Timeout, "forced@m2", "running@m2", "waiting@m2")
	for app, status := range map[string]string{"forced": "Running", "running": "Running", "waiting": "ErrImageNeverPull"} {
		s.waitOutput(status, "get", "pods", "-l", "app="+app)
	}
	s.Troupe("uncordon", "m1")

	c.Net.Cut(c.Hosts[1])
	for _, app := range []string{"forced", "running", "waiting"} {
		s.waitOutput("Terminating", "get", "pods", "-l", "app="+app)
	}
	s.Kill() // the next attach/detach controller starts from the stored objects
	s.Up()
	s.waitOutput("stays attached", "why", "pod", "forced-0")
	s.waitOutput("stays attached", "why", "deployment", "running")
	s.Troupe("delete", "pod", "forced-0", "--force")
	s.confirmAttachments(forcedDetachDelay+e2e.Timeout, "forced@m1", "running@m2", "waiting@m2")
	s.waitPodOutput("pod.name:forced-0", "forced-0", "cat /data/told")
	s.confirmAttachments(e2e.Timeout, "forced@m1", "running@m2", "waiting@m2")

	c.Net.Heal()
	s.confirmAttachments(e2e.Timeout, "forced@m1", "running@m1", "waiting@m1")
	s.waitOutput("1/1", "get", "deployment", "running")
}
