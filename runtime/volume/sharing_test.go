package volume

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/internal/workload"
	"github.com/troupe-sh/troupe/runtime/volume/external"
)

func volumeOf(claim string) corev1.Volume {
	return corev1.Volume{Name: "data", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}}
}

// deploymentPod returns a pod that writes to the PVC "data".
func deploymentPod(name, deployment, hash string) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{
		Name: name, UID: types.UID(name), Labels: map[string]string{appsv1.DefaultDeploymentUniqueLabelKey: hash},
		OwnerReferences: []metav1.OwnerReference{{Kind: "ReplicaSet", Name: deployment + "-" + hash, Controller: new(true)}},
	}, Spec: corev1.PodSpec{
		Volumes:    []corev1.Volume{volumeOf("data")},
		Containers: []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "data"}}}},
	}}
}

func TestANewPodWaitsForItsPredecessor(t *testing.T) {
	terminating := func(p *corev1.Pod) *corev1.Pod {
		p = p.DeepCopy()
		p.DeletionTimestamp = new(metav1.Unix(1, 0)) // long past, as on a node that learns of it late
		return p
	}
	sibling := deploymentPod("old", "db", "v2")
	earlier := deploymentPod("old", "db", "v1")
	reader := terminating(sibling)
	reader.Spec.Containers[0].VolumeMounts[0].ReadOnly = true
	const waits = "pod old is terminating"
	for _, c := range []struct {
		name      string
		user      *corev1.Pod // of the volume, as the replica shows it
		exclusive bool
		want      string // in the error; "" if the pods share the volume
	}{
		{name: "a running sibling", user: sibling},
		{name: "a running pod in a rolling update", user: earlier},
		{name: "another workload's terminating pod", user: terminating(deploymentPod("old", "backup", "v2"))},
		{name: "a terminating pod without a controller", user: terminating(&corev1.Pod{})},
		{name: "a terminating sibling", user: terminating(sibling), want: waits},
		{name: "an earlier revision's terminating pod", user: terminating(earlier), want: waits},
		{name: "a terminating reader", user: reader},
		{name: "a terminating reader with ReadWriteOncePod", user: reader, exclusive: true, want: waits},
		{name: "a pod that was deleted by force", want: errBusy.Error()},
		{name: "ReadWriteOncePod", user: sibling, exclusive: true, want: errBusy.Error()},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := &Storage{
				Counts: func(types.UID) bool { return c.user != nil },
				Pod:    func(types.UID) *corev1.Pod { return c.user },
			}
			err := s.checkUsers(deploymentPod("new", "db", "v2"), volumeOf("data"), grant{exclusive: c.exclusive}, []types.UID{"new", "old"})
			switch {
			case c.want == "" && err != nil:
				t.Errorf("got %v, want the pods to share the volume", err)
			case c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)):
				t.Errorf("got %v, want an error with %q", err, c.want)
			case errors.Is(err, workload.ErrPredecessorStopping) != (c.want == waits):
				t.Errorf("got %v, want ErrPredecessorStopping exactly for a terminating sibling", err)
			}
		})
	}
}

func TestAReplacementDoesNotWaitForASharedVolume(t *testing.T) {
	data := volumeOf("data")
	writer := func(name string) *corev1.Pod {
		p := deploymentPod(name, "web", "v1")
		p.Status = corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}}
		return p
	}
	unready := func(p *corev1.Pod) { p.Status.Conditions = nil }
	terminating := func(p *corev1.Pod) { p.DeletionTimestamp = new(metav1.Unix(1, 0)) }
	for _, c := range []struct {
		name                     string
		editSibling              func(*corev1.Pod)
		optOut, exclusive, waits bool
	}{
		{name: "a ready sibling", editSibling: func(*corev1.Pod) {}},
		{name: "an unready sibling", editSibling: unready, waits: true},
		{name: "a terminating sibling", editSibling: terminating, waits: true},
		{name: "a sibling that only reads", editSibling: func(p *corev1.Pod) { p.Spec.Containers[0].VolumeMounts[0].ReadOnly = true }, waits: true},
		{name: "another workload's pod", editSibling: func(p *corev1.Pod) { p.OwnerReferences[0].Name = "backup-v1" }, waits: true},
		{name: "opted out", editSibling: unready, optOut: true},
		{name: "opted out with ReadWriteOncePod", editSibling: terminating, optOut: true, exclusive: true, waits: true},
	} {
		pods := map[types.UID]*corev1.Pod{"new": writer("new"), "old": writer("old"), "sibling": writer("sibling")}
		terminating(pods["old"])
		c.editSibling(pods["sibling"])
		if c.optOut {
			pods["new"].Annotations = map[string]string{workload.WaitAnnotation: "false"}
		}
		s := &Storage{Counts: func(types.UID) bool { return true }, Pod: func(uid types.UID) *corev1.Pod { return pods[uid] }}
		if err := s.checkUsers(pods["new"], data, grant{exclusive: c.exclusive}, []types.UID{"new", "old", "sibling"}); (err != nil) != c.waits {
			t.Errorf("%s: got %v, want a wait: %t", c.name, err, c.waits)
		}
	}
}

func TestAReplacementWaitsForABlockDevice(t *testing.T) {
	old, replacement := deploymentPod("old", "db", "v1"), deploymentPod("new", "db", "v1")
	old.DeletionTimestamp = new(metav1.Unix(1, 0))
	old.Spec.Containers = []corev1.Container{{VolumeDevices: []corev1.VolumeDevice{{Name: "data"}}}}
	replacement.Spec = old.Spec
	s := &Storage{Pod: func(types.UID) *corev1.Pod { return old }}
	if err := s.checkUsers(replacement, volumeOf("data"), grant{}, []types.UID{"old"}); !errors.Is(err, workload.ErrPredecessorStopping) {
		t.Errorf("got %v, want ErrPredecessorStopping", err)
	}
}

// mountedBy returns external volumes whose mounter has a record of p.
func mountedBy(t *testing.T, p *corev1.Pod) *external.Volumes {
	dir := t.TempDir()
	config := external.Config{Settings: external.Settings{RunDir: dir}, DataDir: dir}
	record, err := json.Marshal(struct{ Pod *corev1.Pod }{p})
	must.Succeed(t, err)
	must.Succeed(t, os.WriteFile(config.Record(p.UID), record, 0o600))
	must.Succeed(t, os.MkdirAll(filepath.Join(dir, "kubelet", external.PodsDir, string(p.UID)), 0o700))
	return external.New(t.Context(), config)
}

func TestAReplacementWaitsForAStaticVolumeOfItsNode(t *testing.T) {
	local := corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{}}
	hostPath := corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{}}
	nfs := corev1.PersistentVolumeSource{NFS: &corev1.NFSVolumeSource{}}
	for _, c := range []struct {
		name             string
		source           corev1.PersistentVolumeSource
		namespace, claim string // of the old pod
		forced           bool
		want             error
	}{
		{name: "local", source: local, claim: "data", want: workload.ErrPredecessorStopping},
		{name: "hostPath", source: hostPath, claim: "data", want: workload.ErrPredecessorStopping},
		{name: "a forced deletion", source: local, claim: "data", forced: true, want: errBusy},
		{name: "NFS", source: nfs, claim: "data"},
		{name: "another PVC", source: local, claim: "other"},
		{name: "another namespace", source: local, namespace: "other", claim: "data", forced: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				old := deploymentPod("old", "db", "v2")
				old.Namespace = c.namespace
				old.DeletionTimestamp = new(metav1.Unix(1, 0))
				old.Spec.Volumes = []corev1.Volume{volumeOf(c.claim)}
				s := &Storage{External: mountedBy(t, old), Counts: func(types.UID) bool { return !c.forced }}
				if !c.forced {
					s.Pod = func(types.UID) *corev1.Pod { return old }
				}
				ctx, cancel := context.WithTimeout(t.Context(), claimWait)
				defer cancel()
				bound := &corev1.PersistentVolume{Spec: corev1.PersistentVolumeSpec{PersistentVolumeSource: c.source}}
				if err := s.awaitExternalUsers(ctx, deploymentPod("new", "db", "v2"), volumeOf("data"), bound); !errors.Is(err, c.want) {
					t.Errorf("got %v, want %v", err, c.want)
				}
			})
		})
	}
}
