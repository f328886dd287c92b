package guests

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/informers"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// attachablePods limits what Kubernetes' attach/detach controller sees of the hub, the local copy of the cluster state.
// Only d is left out, because an emptyDir never needs attaching.
func TestTheAttachDetachControllerListsPodsWithAttachableVolumes(t *testing.T) {
	var changes []journal.Change
	for name, source := range map[string]corev1.VolumeSource{
		"a": {PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}},
		"b": {Ephemeral: &corev1.EphemeralVolumeSource{}},
		"c": {ISCSI: &corev1.ISCSIVolumeSource{IQN: "iqn.2026-01.com.example:disk"}},
		"d": {EmptyDir: &corev1.EmptyDirVolumeSource{}},
	} {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}}
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: source}}
		value, err := api.Encode(p)
		if err != nil {
			t.Fatal(err)
		}
		changes = append(changes, journal.Change{Key: api.KeyOf(p), Value: value, Index: api.Indexes(p)})
	}
	state, err := journal.NewState(api.Decode).Amended(changes)
	if err != nil {
		t.Fatal(err)
	}
	hub := journal.NewHub(state)
	pods, err := attachablePods{informers.New(hub).Core().V1().Pods(), hub}.Lister().List(labels.Everything())
	names := ""
	for _, p := range pods {
		names += p.Name
	}
	if err != nil || names != "abc" {
		t.Errorf("listed %q (%v), want abc", names, err)
	}
}
