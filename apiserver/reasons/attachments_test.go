package reasons_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
)

// Both pods are on n1. The volume "shared" is attached there too, so its mount fails for another reason.
func TestAVolumeAttachedToALostNodeIsThatNodesProblem(t *testing.T) {
	w := newWatched()
	lost := w.node("n2", corev1.ConditionUnknown)
	w.says[lost] = why.Stuck(catalog.NodeUnreachable, "is unreachable")
	for name, nodes := range map[string][]string{"single": {"n2"}, "shared": {"n1", "n2"}} {
		p := w.pod(name)
		p.Status = corev1.PodStatus{Phase: corev1.PodPending}
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}}}
		w.says[api.KeyOf(p)] = why.Stuck(catalog.FailedMount, "is Pending")
		w.objects = append(w.objects, &corev1.PersistentVolumeClaim{
			ObjectMeta: meta("team", name), Spec: corev1.PersistentVolumeClaimSpec{VolumeName: name},
			Status: corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimBound},
		})
		for _, node := range nodes {
			w.objects = append(w.objects, &storagev1.VolumeAttachment{ObjectMeta: meta("", name+node), Spec: storagev1.VolumeAttachmentSpec{
				NodeName: node, Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &name},
			}})
		}
	}
	problems := checkProblems(t, w.serve(t)).Problems
	if len(problems) != 2 {
		t.Fatalf("got %+v, want the problems of the node and of the pod shared", problems)
	}
	if p := problems[0]; p.Object != lost || len(p.Affected) != 1 || problems[1].Object.Name != "shared" {
		t.Errorf("got %+v, want only the pod single under the node's problem", problems)
	}
}
