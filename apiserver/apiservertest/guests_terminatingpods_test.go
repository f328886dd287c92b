package apiservertest_test

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/internal/must"
)

// No node runs the pods, so their statuses show no running container, and a deleted pod stays Terminating.
func TestATerminatingPodKeepsItsAttachment(t *testing.T) {
	client := apiservertest.StartControl(t, nil).Client("")
	ctx, core, create := t.Context(), client.CoreV1(), metav1.CreateOptions{}
	check := func(_ any, err error) {
		t.Helper()
		must.Succeed(t, err)
	}
	node := metav1.ObjectMeta{Name: "lost", Annotations: map[string]string{api.AttachAnnotation: "true"}}
	check(core.Nodes().Create(ctx, &corev1.Node{ObjectMeta: node}, create))
	check(client.StorageV1().CSINodes().Create(ctx, &storagev1.CSINode{ObjectMeta: node}, create))
	reportInUse := func(volumes string) {
		check(core.Nodes().PatchStatus(ctx, node.Name, []byte(`{"status":{"volumesInUse":`+volumes+`}}`)))
	}
	reportInUse(`["another"]`) // the controller would wait six minutes for the pod's own
	size := corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	modes := []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	addPod := func(name string) {
		meta := metav1.ObjectMeta{Name: name}
		check(core.PersistentVolumes().Create(ctx, &corev1.PersistentVolume{ObjectMeta: meta, Spec: corev1.PersistentVolumeSpec{
			Capacity: size, AccessModes: modes,
			PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{Driver: "disks.example", VolumeHandle: name}},
		}}, create))
		check(core.PersistentVolumeClaims("default").Create(ctx, &corev1.PersistentVolumeClaim{ObjectMeta: meta, Spec: corev1.PersistentVolumeClaimSpec{
			VolumeName: name, StorageClassName: new(""), AccessModes: modes, Resources: corev1.VolumeResourceRequirements{Requests: size},
		}}, create))
		pod := &corev1.Pod{ObjectMeta: meta, Spec: template.Spec}
		pod.Spec.NodeName = node.Name
		pod.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}}}
		check(core.Pods("default").Create(ctx, pod, create))
	}
	// attached takes the role of the driver's attacher, and returns the volumes that have an attachment.
	attached := func() (volumes []string) {
		attachments := client.StorageV1().VolumeAttachments()
		list, err := attachments.List(ctx, metav1.ListOptions{})
		must.Succeed(t, err)
		for _, a := range list.Items {
			if !a.Status.Attached {
				a.Status.Attached = true
				check(attachments.UpdateStatus(ctx, &a, metav1.UpdateOptions{}))
			}
			volumes = append(volumes, *a.Spec.Source.PersistentVolumeName)
		}
		return volumes
	}
	addPod("terminating")
	must.Eventually(t, timeout, "the first volume is attached", func() bool { return len(attached()) == 1 })
	must.Succeed(t, core.Pods("default").Delete(ctx, "terminating", metav1.DeleteOptions{}))

	// The whole life of a second attachment shows that the controller has had time to act on the first.
	addPod("forced")
	must.Eventually(t, timeout, "the second volume is attached", func() bool { return slices.Contains(attached(), "forced") })
	must.Succeed(t, core.Pods("default").Delete(ctx, "forced", *metav1.NewDeleteOptions(0)))
	must.Eventually(t, timeout, "the second volume is detached", func() bool { return !slices.Contains(attached(), "forced") })
	if len(attached()) == 0 {
		t.Error("the volume of the terminating pod was detached")
	}

	reportInUse("null")
	const stoppedByDown = `{"status": {"conditions": [{"type": "Ready", "status": "False", "reason": "NodeStopped"}],
		"containerStatuses": [{"name": "c", "state": {"running": {}}}]}}`
	check(core.Pods("default").Patch(ctx, "terminating", types.MergePatchType, []byte(stoppedByDown), metav1.PatchOptions{}, "status"))
	must.Eventually(t, timeout, "a node that has shut down cleanly loses the attachment", func() bool { return len(attached()) == 0 })
}
