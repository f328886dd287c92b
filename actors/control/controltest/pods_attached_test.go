package controltest_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
)

func addClaim(spec *corev1.PodSpec, name string) {
	source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
	spec.Volumes = append(spec.Volumes, corev1.Volume{Name: name, VolumeSource: source})
}

// addCSIClaims creates bound PVCs, each with a driver of the same name. Only "shared" allows several nodes, only
// "unattached" needs no attachment, and "undeclared" has no CSIDriver.
func addCSIClaims(w *controltest.World) {
	size := corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	for _, name := range []string{"attached", "unattached", "undeclared", "shared"} {
		meta := metav1.ObjectMeta{Name: name}
		if name != "undeclared" {
			w.Put(&storagev1.CSIDriver{ObjectMeta: meta, Spec: storagev1.CSIDriverSpec{AttachRequired: new(name != "unattached")}})
		}
		modes := []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
		if name == "shared" {
			modes[0] = corev1.ReadWriteMany
		}
		source := corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{Driver: name, VolumeHandle: name}}
		w.Create(&corev1.PersistentVolume{ObjectMeta: meta, Spec: corev1.PersistentVolumeSpec{Capacity: size, AccessModes: modes, PersistentVolumeSource: source}})
		meta.Namespace, meta.Annotations = "default", map[string]string{storagehelpers.AnnBindCompleted: "yes"}
		w.Put(&corev1.PersistentVolumeClaim{ObjectMeta: meta, Spec: corev1.PersistentVolumeClaimSpec{
			VolumeName: name, AccessModes: modes, Resources: corev1.VolumeResourceRequirements{Requests: size},
		}})
	}
}

func TestAPodWithAnAttachedVolumeStaysTerminatingOnALostNode(t *testing.T) {
	const running, terminating, removed = "Running", "Terminating", "removed"
	briefly := tolerate(corev1.TaintNodeUnreachable, 5)
	noGrace := func(p *corev1.PodTemplateSpec) { p.Spec.TerminationGracePeriodSeconds = new(int64(0)) }
	for name, c := range map[string]struct {
		owner, claims string
		edit          func(*corev1.PodTemplateSpec)
		early, late   string // the pod's state before and after 300 s
	}{
		"a replica":                     {"ReplicaSet", "attached", nil, running, terminating},
		"a replica with a toleration":   {"ReplicaSet", "attached", briefly, terminating, terminating},
		"a StatefulSet's pod":           {"StatefulSet", "attached shared", nil, running, terminating},
		"no grace period":               {"StatefulSet", "attached", noGrace, running, terminating},
		"no CSIDriver":                  {"StatefulSet", "undeclared", briefly, terminating, terminating},
		"a bare pod":                    {"", "attached", nil, running, running},
		"a bare pod with a toleration":  {"", "attached", briefly, terminating, terminating},
		"no attachment":                 {"ReplicaSet", "unattached", briefly, running, running},
		"another single-node volume":    {"ReplicaSet", "attached unattached", briefly, running, running},
		"a replica's shared volume":     {"ReplicaSet", "shared", nil, removed, removed},
		"a StatefulSet's shared volume": {"StatefulSet", "shared", briefly, running, running},
		"at most once":                  {"StatefulSet", "attached", atMostOnce, removed, removed},
	} {
		runInBothActorModes(t, func(w *controltest.World) {
			addReadyNodes(w, "n1")
			addCSIClaims(w)
			set := replicaSet("db", 1, c.edit)
			for claim := range strings.FieldsSeq(c.claims) {
				addClaim(&set.Spec.Template.Spec, claim)
			}
			pod := &corev1.Pod{ObjectMeta: set.Spec.Template.ObjectMeta, Spec: set.Spec.Template.Spec}
			pod.Namespace, pod.Name = "default", "db-0"
			if c.owner == "StatefulSet" {
				pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "other.example/v1", Kind: c.owner, Name: "db", UID: "db", Controller: new(true)}}
			}
			if c.owner == "ReplicaSet" {
				w.Create(set)
			} else {
				w.Create(pod)
			}
			w.Advance(time.Second)
			pod = controltest.List[*corev1.Pod](w, "pods", "")[0]
			reportRunning(w, pod)
			addReadyNodes(w, "n2")
			expectAfter := func(d time.Duration, want string) {
				w.Advance(d)
				got := removed
				if p, ok := w.Get(api.KeyOf(pod)).(*corev1.Pod); ok {
					got = string(p.Status.Phase)
					if got == running && p.DeletionTimestamp != nil {
						got = terminating
					}
				}
				if got != want {
					t.Errorf("%s: after another %s the pod is %s, want %s", name, d, got, want)
				}
			}

			w.Silence("n1")
			expectAfter(295*time.Second, c.early)
			expectAfter(20*time.Second, c.late)
			expectAfter(2*time.Minute, c.late)
			if c.late != terminating {
				return
			}
			if got := w.Why(api.KeyOf(pod)); !strings.Contains(got, "is Terminating") || !strings.Contains(got, "stays attached") {
				t.Errorf("%s: got %s, want the pod's state and its attachment explained", name, got)
			}
			controltest.Update(w, api.Key{Resource: "nodes", Name: "n1"}, func(n *corev1.Node) {
				n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: corev1.TaintNodeOutOfService, Effect: corev1.TaintEffectNoExecute})
			})
			expectAfter(time.Second, removed)
		})
	}
}
