package scheduler

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// A deleted node stays cached while a pod or a VolumeAttachment refers to it. Its index is then reused. "b1" is node
// b with the index 1.
func TestDeletedNodesLeaveTheCache(t *testing.T) {
	s := &state{hub: journal.NewHub(journal.NewState(api.Decode))}
	s.Reset()
	addNodes := func(names ...string) {
		for _, name := range names {
			s.updateObject(api.Key{Resource: "nodes", Name: name}, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}})
		}
	}
	podKey := api.Key{Resource: "pods", Name: "p"}
	addPod := func(uid types.UID) {
		s.updatePod(podKey, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: podKey.Name, UID: uid}, Spec: corev1.PodSpec{NodeName: "b"}})
	}
	expect := func(when, want string) {
		t.Helper()
		var cached []string
		for _, ni := range s.sortedNodes {
			cached = append(cached, fmt.Sprint(ni.name, ni.index))
		}
		if got := strings.Join(cached, " "); got != want || len(s.nodes) != len(cached) {
			t.Errorf("%s: %q and %d nodes by name, want %q", when, got, len(s.nodes), want)
		}
	}

	addNodes("a", "b", "c", "d")
	addPod("1")
	s.updateAttachment("v", &storagev1.VolumeAttachment{Spec: storagev1.VolumeAttachmentSpec{
		NodeName: "c", Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: new("v")},
	}})
	for _, name := range []string{"a", "b", "c"} {
		s.updateObject(api.Key{Resource: "nodes", Name: name}, nil)
	}
	expect("with a pod and an attachment", "b1 c2 d3")
	addPod("2")
	expect("with a re-created pod", "b1 c2 d3")
	s.updatePod(podKey, nil)
	s.updateAttachment("v", nil)
	expect("without them", "d3")
	// The indexes were freed in the order 0, 1, 2, and the last is reused first.
	addNodes("e", "f", "g", "h")
	expect("with new nodes", "d3 e2 f1 g0 h4")
}
