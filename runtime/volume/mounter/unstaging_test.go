package mounter

import (
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/kubernetes/pkg/kubelet/volumemanager"
	"k8s.io/kubernetes/pkg/volume"
	"k8s.io/kubernetes/pkg/volume/local"
	volumetypes "k8s.io/kubernetes/pkg/volume/util/types"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/volume/external"
)

// neverUnstages is a manager that has unmounted every pod's volumes, and keeps the local volume "disk" staged.
type neverUnstages struct{ volumemanager.VolumeManager }

func (neverUnstages) ReconcilerStatesHasBeenSynced() bool { return true }

func (neverUnstages) HasPossiblyMountedVolumesForPod(volumetypes.UniquePodName) bool { return false }

func (neverUnstages) VolumeIsAttached(name corev1.UniqueVolumeName) bool {
	return name == "kubernetes.io/local-volume/disk"
}

func TestAShutdownWaitsOnceForAVolumeThatNoPodUses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pods, err := openPods(external.Settings{Dir: t.TempDir(), RunDir: t.TempDir()})
		plugins := &volume.VolumePluginMgr{}
		must.Succeed(t, err, plugins.InitPlugins(local.ProbeVolumePlugins(), nil, &host{}))
		u := newUnstaging(plugins, pods)
		u.manager = neverUnstages{}
		m := &mounter{ctx: t.Context(), manager: u.manager, unstaging: u, stopLookups: func() {}}
		claim := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "shared"}}
		for _, uid := range []types.UID{"first", "last"} {
			_, err := pods.add(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: uid}, Spec: corev1.PodSpec{Volumes: []corev1.Volume{{VolumeSource: claim}}}})
			must.Succeed(t, err)
		}
		pv := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "disk"}}
		pv.Spec.ClaimRef = &corev1.ObjectReference{Name: "shared"}
		pv.Spec.Local = &corev1.LocalVolumeSource{}
		u.found(pv)

		must.Succeed(t, u.drop("first"), m.AwaitUnstaged(time.Second, nil), u.drop("last"))
		if m.AwaitUnstaged(time.Second, nil) == nil {
			t.Error("want a timeout for the volume that stays staged after its last pod")
		}
		must.Succeed(t, m.AwaitUnstaged(time.Second, nil))
	})
}

func TestAShutdownLetsARestartedMounterReadItsMountedPVCs(t *testing.T) {
	synctest.Test(t, checkRestartedMounter)
}

func checkRestartedMounter(t *testing.T) {
	pods, err := openPods(external.Settings{Dir: t.TempDir(), RunDir: t.TempDir()})
	must.Succeed(t, err)
	p := &corev1.Pod{Spec: corev1.PodSpec{Volumes: []corev1.Volume{{Name: "inline"}}}}
	for _, name := range []string{"mounted", "pending"} {
		claim := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
		p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: claim})
	}
	pods.all[p.UID] = record{p, map[string]external.Mount{"inline": {}, "mounted": {}}}
	plugins := &volume.VolumePluginMgr{}
	must.Succeed(t, plugins.InitPlugins(nil, nil, &host{}))
	stopped := false
	m := &mounter{ctx: t.Context(), manager: neverUnstages{}, unstaging: newUnstaging(plugins, pods), stopLookups: func() { stopped = true }}

	began := time.Now()
	must.Succeed(t, m.AwaitUnstaged(time.Minute, nil), m.AwaitUnstaged(time.Minute, nil))
	if waited := time.Since(began); waited != time.Minute {
		t.Errorf("two calls waited %s for the PVC, want one timeout", waited)
	}
	if stopped {
		t.Error("the lookups were stopped before the mounted PVC was read")
	}
	m.unstaging.found(&corev1.PersistentVolume{Spec: corev1.PersistentVolumeSpec{ClaimRef: &corev1.ObjectReference{Name: "mounted"}}})
	must.Succeed(t, m.AwaitUnstaged(time.Minute, nil))
	if !stopped {
		t.Error("the lookups continue after the mounted PVC was read")
	}
}
