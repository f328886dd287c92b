package rights_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/rights"
)

// Each entry creates a pod, a PVC, a PV and a VolumeAttachment. The PVC "grasping" names a PV that is bound to another
// PVC, which must not give n1 access. The Secret mine-attach is only for the CSI controller. want lists the names that
// n1 can access. The helper state (rights_test.go) gives each object its name as its UID, so each PV's ClaimRef names
// the PVC of the same entry. api.Claims and api.Volumes are the resources of PVCs and PVs.
func TestANodeCanAccessTheVolumesOfItsPods(t *testing.T) {
	var objects []api.Object
	for _, c := range []struct{ name, node, volume string }{{"mine", "n1", "mine"}, {"other", "n2", "other"}, {"grasping", "n1", "other"}} {
		secret := func(use string) *corev1.SecretReference {
			return &corev1.SecretReference{Namespace: "default", Name: c.name + use}
		}
		objects = append(objects,
			pod(c.name, c.node, func(p *corev1.Pod) {
				p.Spec.Volumes = []corev1.Volume{{VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: c.name}}}}
			}),
			&corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: c.name}, Spec: corev1.PersistentVolumeClaimSpec{VolumeName: c.volume}},
			&corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: c.name}, Spec: corev1.PersistentVolumeSpec{
				ClaimRef:               &corev1.ObjectReference{UID: types.UID(c.name)},
				PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{NodeStageSecretRef: secret(""), ControllerPublishSecretRef: secret("-attach")}},
			}},
			&storagev1.VolumeAttachment{ObjectMeta: metav1.ObjectMeta{Name: c.name}, Spec: storagev1.VolumeAttachmentSpec{NodeName: c.node}})
	}
	s := state(t, objects...)
	for _, test := range []struct{ verb, resource, subresource, want string }{
		{"get", api.Claims, "", "mine"},
		{"patch", api.Claims, "status", "mine"},
		{"patch", api.Claims, "", ""},
		{"delete", api.Claims, "", ""},
		{"get", api.Volumes, "", "mine"},
		{"update", api.Volumes, "", ""},
		{"get", api.Secrets, "", "mine"},
		{"list", api.Secrets, "", ""},
		{"get", api.Attachments, "", "mine"},
		{"update", api.CSINodes, "", "n1"},
		{"patch", "nodes", "status", "n1"},
		{"patch", "nodes", "", ""},
		{"get", "nodes", "proxy", ""},
	} {
		var allowed []string
		for _, name := range []string{"mine", "other", "mine-attach", "n1", "n2"} {
			key := api.Key{Resource: test.resource, Name: name}
			if api.KindFor(test.resource).Namespaced {
				key.Namespace = "default"
			}
			if rights.Mounts(s, "n1", test.verb, key, test.subresource) {
				allowed = append(allowed, name)
			}
		}
		if got := strings.Join(allowed, " "); got != test.want {
			t.Errorf("%+v: access is allowed to %q", test, got)
		}
	}
}

// Mounted checks the content of the writes that a node makes to mount volumes. Only the case without a name is allowed.
// Mounted takes the node's name, the old object and the new one. id1 is n1's machine ID, and id2 another host's.
func TestMountedAllowsOnlyVolumeFields(t *testing.T) {
	for name, change := range map[string]func(*corev1.Node){
		"": func(n *corev1.Node) {
			n.Labels["example.com/rack"], n.Annotations[api.AttachAnnotation], n.Status.VolumesInUse = "1", "true", []corev1.UniqueVolumeName{"v"}
		},
		"the machine ID":   func(n *corev1.Node) { n.Annotations[pki.MachineAnnotation] = id2 },
		"a reserved label": func(n *corev1.Node) { n.Labels["node-restriction.kubernetes.io/trusted"] = "true" },
		"a finalizer":      func(n *corev1.Node) { n.Finalizers = []string{"example.com/stay"} },
		"volumesAttached":  func(n *corev1.Node) { n.Status.VolumesAttached = []corev1.AttachedVolume{{Name: "v"}} },
	} {
		updated := node("n1", id1)
		change(updated)
		if err := rights.Mounted("n1", node("n1", id1), updated); (err == nil) != (name == "") {
			t.Errorf("%q: wrong decision: %v", name, err)
		}
	}
	annotated := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{"troupe.sh/backup-to": "other"}}}
	if rights.Mounted("n1", &corev1.PersistentVolumeClaim{}, annotated) == nil || rights.Mounted("n1", nil, &storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: "n2"}}) == nil {
		t.Error("a node can annotate a PVC or write another node's CSINode")
	}
}
