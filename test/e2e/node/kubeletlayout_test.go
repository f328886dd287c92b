//go:build integration

package node_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// appWithVolumes fails once. Its subPath is bound after the loop mount of its PVC.
const appWithVolumes = `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: app}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}, {name: scratch, emptyDir: {}}]
  containers:
  - name: c
    image: busybox:1.28
    command: [sh, -c, "[ -e /data/file ] || { echo stored >/data/file; echo scratch >/scratch/file; echo first; exit 1; }; echo second; sleep 600"]
    volumeMounts: [{name: data, mountPath: /data}, {name: scratch, mountPath: /scratch, subPath: sub}]
`

// nodeAgent mounts the host's directories as a log shipper and Velero's node agent do.
const nodeAgent = `apiVersion: v1
kind: Pod
metadata: {name: agent}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: log, hostPath: {path: %s}}, {name: pods, hostPath: {path: %s/pods}}]
  containers:
  - name: c
    image: busybox:1.28
    command: [sleep, "600"]
    volumeMounts: [{name: log, mountPath: /var/log, readOnly: true}, {name: pods, mountPath: /host_pods, mountPropagation: HostToContainer}]
`

const hugePagesUser = `apiVersion: v1
kind: Pod
metadata: {name: huge}
spec:
  restartPolicy: Never
  volumes: [{name: pages, emptyDir: {medium: HugePages}}]
  containers:
  - name: c
    image: busybox:1.28
    command: [grep, " /pages ", /proc/mounts]
    resources: {limits: {hugepages-2Mi: 4Mi, memory: 64Mi}}
    volumeMounts: [{name: pages, mountPath: /pages}]
`

// Troupe has no kubelet, but add-ons rely on kubelet's log paths, pod directories and node Lease. The pod
// directories exist only while some pod mounts them.
func TestTheNodeLooksLikeAKubeletsToAddOns(t *testing.T) {
	t.Parallel()
	host := e2e.StartWith(t, lab.Options{}, "busybox") // SetHugePages needs a containerd of its own
	leases := host.Client().CoordinationV1().Leases(corev1.NamespaceNodeLease)
	var lease *coordinationv1.Lease
	lab.Eventually(t, e2e.Timeout, "the node has a Lease", func() (err error) {
		lease, err = leases.Get(e2e.RequestContext(t), host.Name, metav1.GetOptions{})
		return err
	})

	host.TroupeIn(appWithVolumes, "apply", "-f", "-")
	app := e2e.WaitPod(t, host, "app", "restarted", func(p *corev1.Pod) bool {
		return e2e.IsReady(p) && p.Status.ContainerStatuses[0].RestartCount == 1
	})
	if _, err := os.Stat(filepath.Join(host.KubeletDir(), "pods", string(app.UID))); err == nil {
		t.Error("the pod has a directory in the kubelet directory, although nothing reads it")
	}
	host.TroupeIn(fmt.Sprintf(nodeAgent, host.LogDir(), host.KubeletDir()), "apply", "-f", "-")
	e2e.WaitPod(t, host, "agent", "ready", e2e.IsReady)
	read := func(t *testing.T, pattern, want string) {
		t.Helper()
		e2e.WaitOutput(t, host.For(t), want, "exec", "agent", "--", "sh", "-c", "cat "+pattern)
	}
	pvcFile := "/volumes/*/" + host.Troupe("get", "pvc", "data", "-o", "jsonpath={.spec.volumeName}") + "/file"

	t.Run("logs", func(t *testing.T) {
		status := app.Status.ContainerStatuses[0]
		for want, id := range map[string]string{"stdout F second": status.ContainerID, "stdout F first": status.LastTerminationState.Terminated.ContainerID} {
			if !regexp.MustCompile(`^containerd://[0-9a-f]{64}$`).MatchString(id) {
				t.Fatalf("container ID = %q, want containerd:// and 64 hex digits", id)
			}
			read(t, "/var/log/containers/app_default_c-"+strings.TrimPrefix(id, "containerd://")+".log", want)
		}
		read(t, "/var/log/pods/default_app_"+string(app.UID)+"/c/1.log", "stdout F second")
		e2e.WaitOutput(t, host.For(t), "first", "logs", "app", "--previous")
	})

	// A VM's guest agent freezes file systems in reverse mount order. A loop-mounted volume must be frozen before
	// the file system that holds its image.
	t.Run("freeze order", func(t *testing.T) {
		lab.Eventually(t, e2e.Timeout, "the volume is listed after every mount of the data directory's file system", func() error {
			mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(host.Dir))
			if err != nil {
				return err
			}
			last := ""
			for _, m := range mounts {
				if m.Major != 0 {
					last = m.Mountpoint
				}
			}
			if !strings.HasPrefix(last, filepath.Join(host.Data, "volumes")) && !strings.Contains(last, "troupe.sh~local") {
				return fmt.Errorf("%s would be frozen first", last)
			}
			return nil
		})
	})

	t.Run("pod directories", func(t *testing.T) {
		h := host.For(t)
		dir := "/host_pods/" + string(app.UID)
		read(t, dir+"/volumes/kubernetes.io~empty-dir/scratch/sub/file", "scratch")
		h.Kill()
		h.Up()
		read(t, dir+pvcFile, "stored")
		if now := e2e.Pod(t, h, "app"); e2e.ContainerStates(now) != e2e.ContainerStates(app) || now.Status.ContainerStatuses[0].ContainerID != app.Status.ContainerStatuses[0].ContainerID {
			t.Errorf("after the agent's restart: %+v", now.Status.ContainerStatuses)
		}

		h.Troupe("delete", "pod", "app")
		e2e.WaitOutput(t, h, "gone", "exec", "agent", "--", "sh", "-c", "[ ! -e "+dir+" ] && ! ls /var/log/containers | grep app_ && echo gone")
		h.TroupeIn(appWithVolumes, "apply", "-f", "-")
		read(t, "/host_pods/"+string(e2e.Pod(t, h, "app").UID)+pvcFile, "stored")

		h.Troupe("delete", "pod", "agent")
		lab.Eventually(t, e2e.Timeout, "the directories go with their last reader", func() error {
			if left, err := os.ReadDir(filepath.Join(h.KubeletDir(), "pods")); len(left) > 0 || err != nil {
				return fmt.Errorf("left: %v, %v", left, err)
			}
			return nil
		})
		e2e.WaitOutput(t, h, "stored", "exec", "app", "--", "cat", "/data/file")
	})

	// Troupe does not store Lease renewals, so renewTime advances while the resourceVersion stays the same.
	t.Run("role and Lease", func(t *testing.T) {
		e2e.WaitOutput(t, host.For(t), "control-plane", "get", "nodes")
		list, err := leases.List(e2e.RequestContext(t), metav1.ListOptions{})
		if err != nil {
			t.Fatal(err)
		}
		watch, err := leases.Watch(t.Context(), metav1.ListOptions{ResourceVersion: list.ResourceVersion, TimeoutSeconds: new(int64(120))})
		if err != nil {
			t.Fatal(err)
		}
		defer watch.Stop()
		renewed, ok := (<-watch.ResultChan()).Object.(*coordinationv1.Lease)
		if !ok || !renewed.Spec.RenewTime.After(lease.Spec.RenewTime.Time) {
			t.Fatalf("the watch delivered %+v after %+v", renewed, lease)
		}
		list, err = leases.List(e2e.RequestContext(t), metav1.ListOptions{})
		if err != nil || len(list.Items) != 1 {
			t.Fatalf("want one item, got %+v, %v", list, err)
		}
		if now := list.Items[0]; now.Spec.RenewTime.Before(renewed.Spec.RenewTime) || now.ResourceVersion != lease.ResourceVersion || now.OwnerReferences[0].Name != host.Name {
			t.Errorf("the Lease is %+v; want it renewed without a write since %+v", now, lease)
		}
	})

	t.Run("down and huge pages", func(t *testing.T) {
		h := host.For(t)
		h.Down("--grace=1s")
		if left, err := os.ReadDir(h.LogDir()); len(left) > 0 || err != nil {
			t.Errorf("left in the log directory: %v, %v", left, err)
		}
		h.SetHugePages(2) // of 2 MiB each
		h.Up()
		e2e.WaitOutput(t, h, "4Mi", "get", "node", h.Name, "-o", "jsonpath={.status.allocatable.hugepages-2Mi}")
		h.TroupeIn(hugePagesUser, "apply", "-f", "-")
		e2e.WaitOutput(t, h, "pagesize=2M", "logs", "huge")
	})
}
