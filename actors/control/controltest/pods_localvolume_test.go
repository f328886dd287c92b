package controltest_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
)

// failuresOfN1 (pods_protection_test.go) makes n1 either unreachable or NotReady. persistent.With sets a volume's node
// affinity, and persistent.Meta marks it as provisioned by Troupe. An unreachable node is tainted after about 5 s.

// runWithLocalVolume starts a pod on n1 whose PVC is bound to a volume on volumeNode.
func runWithLocalVolume(w *controltest.World, volume metav1.ObjectMeta, volumeNode, ownerKind string) *corev1.Pod {
	size := corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	modes := []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	w.Create(persistent.With(
		&corev1.PersistentVolume{ObjectMeta: volume, Spec: corev1.PersistentVolumeSpec{Capacity: size, AccessModes: modes}},
		persistent.Status{Place: persistent.Place{Node: volumeNode, Disk: "disk-1", Path: "/data"}}))
	w.Put(&corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "data"}, Spec: corev1.PersistentVolumeClaimSpec{
		VolumeName: volume.Name, AccessModes: modes, Resources: corev1.VolumeResourceRequirements{Requests: size},
	}})
	p := bound("db-0", "n1")
	p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	if ownerKind != "" {
		p.OwnerReferences = []metav1.OwnerReference{{APIVersion: "other.example/v1", Kind: ownerKind, Name: "db", UID: "db", Controller: new(true)}}
	}
	w.Create(p)
	reportRunning(w, p)
	w.Advance(time.Second)
	return p
}

func stillRunning(w *controltest.World, p *corev1.Pod) bool {
	now, ok := w.Get(api.KeyOf(p)).(*corev1.Pod)
	return ok && now.DeletionTimestamp == nil && now.Status.Phase == corev1.PodRunning
}

// A replacement could not reach the data, so the pod stays on its unreachable or NotReady node beyond the usual five
// minutes. runInBothActorModes is in pods_test.go.
func TestAPodStaysWithItsLocalVolume(t *testing.T) {
	for fault, fail := range failuresOfN1 {
		for _, volume := range []metav1.ObjectMeta{persistent.Meta("built-in"), {Name: "static"}} {
			for _, owner := range []string{"", "StatefulSet", "Database"} {
				t.Run(fault+"/"+volume.Name+"/"+owner, func(t *testing.T) {
					runInBothActorModes(t, func(w *controltest.World) {
						addReadyNodes(w, "n1", "n2")
						p := runWithLocalVolume(w, volume, "n1", owner)
						fail(w)
						if w.Advance(6 * time.Minute); !stillRunning(w, p) {
							t.Error("the pod was evicted")
						}
						controltest.Update(w, api.Key{Resource: "nodes", Name: "n1"}, func(n *corev1.Node) {
							n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: corev1.TaintNodeOutOfService, Effect: corev1.TaintEffectNoExecute})
						})
						if w.Advance(time.Second); stillRunning(w, p) {
							t.Error("the pod stays on a node that is out of service")
						}
					})
				})
			}
		}
	}
}

// This is the state after the volume has failed over to n2. w.Silence stops n1's heartbeats.
func TestAPodWhoseVolumeIsElsewhereLeavesAnUnreachableNode(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		addReadyNodes(w, "n1", "n2")
		p := runWithLocalVolume(w, persistent.Meta("built-in"), "n2", "StatefulSet")
		w.Silence("n1")
		if w.Advance(10 * time.Second); stillRunning(w, p) {
			t.Error("the pod was not evicted")
		}
	})
}
