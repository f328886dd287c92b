//go:build integration && long

package storage_test

import (
	"fmt"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

// populate takes the steps of a volume populator for a PVC whose pod is scheduled to node. It fills a temporary PVC
// in its own namespace, and then binds the volume to the real PVC.
func (s volumeHost) populate(name, node string) {
	s.waitOutput(node, "get", "pvc", name, "-o", `jsonpath={.metadata.annotations.volume\.kubernetes\.io/selected-node}`)
	s.Troupe("create", "namespace", "populator")
	s.TroupeIn(claim("prime, annotations: {volume.kubernetes.io/selected-node: "+node+"}", "32Mi")+`---
apiVersion: v1
kind: Pod
metadata: {name: prime}
spec:
  nodeName: `+node+`
  restartPolicy: Never
  containers: [{name: c, image: "busybox:1.28", args: [sh, -c, "echo populated >/data/file"], volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: prime}}]
`, "apply", "-n", "populator", "-f", "-")
	s.waitOutput("Completed", "get", "-n", "populator", "pod", "prime")
	volume := s.Troupe("get", "-n", "populator", "pvc", "prime", "-o", "jsonpath={.spec.volumeName}")
	uid := s.Troupe("get", "pvc", name, "-o", "jsonpath={.metadata.uid}")
	s.Troupe("patch", "pv", volume, "-p", fmt.Sprintf(`{"spec": {"claimRef": {"namespace": "default", "name": %q, "uid": %q}}}`, name, uid))
	s.waitOutput("Lost", "get", "-n", "populator", "pvc", "prime")
	s.Troupe("delete", "-n", "populator", "pod,pvc", "prime")
}

func TestAPopulatedVolumeWorksLikeAnyOther(t *testing.T) {
	t.Parallel()
	repository := t.TempDir()
	c := e2e.StartCluster(t, 1, 1)
	s := volumeHost{c.Hosts[0], t}
	for _, h := range c.Hosts {
		h.LoadImages("busybox")
	}
	const name = "filled"
	s.apply(claim(name, "32Mi", "dataSourceRef: {apiGroup: backup.example, kind: Archive, name: nightly}"),
		podWithVolume("reader", pvcSource(name), "nodeSelector: {kubernetes.io/hostname: m2}"))
	s.waitOutput("waiting for a volume populator", "why", "pod", "reader")
	s.populate(name, "m2")
	s.waitPodOutput("populated", "reader", "cat /data/file")
	s.waitVolumeStatus(name, "Bound")
	s.waitOutput(`kubelet_volume_stats_used_bytes{namespace="default",persistentvolumeclaim="filled"}`, "get", "--raw", "/api/v1/nodes/m2/proxy/metrics")

	s.Troupe("volume", "repository", "default", repository)
	s.Troupe("volume", "backup", name)
	s.Troupe("exec", "reader", "--", "rm", "/data/file")
	s.Troupe("delete", "pod", "reader")
	s.Troupe("patch", "pvc", name, "-p", `{"spec": {"resources": {"requests": {"storage": "64Mi"}}}}`)
	s.waitOutput("64Mi", "get", "pvc", name, "-o", "jsonpath={.status.capacity.storage}")
	s.Troupe("delete", "pvc", name)
	s.waitVolumeStatus(name, "Deleted")
	s.Troupe("volume", "undelete", name)
	s.waitVolumeStatus(name, "Bound")
	s.Troupe("volume", "restore", name)
	s.Troupe("volume", "move", name, "--to", "m1")
	s.apply(podWithVolume("reader", pvcSource(name)))
	s.waitPodOutput("populated", "reader", "cat /data/file")
}
