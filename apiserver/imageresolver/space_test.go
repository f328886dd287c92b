package imageresolver

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestAFullDiskBlocksOnlyAPodWithoutAnotherNode(t *testing.T) {
	nodes := []*corev1.Node{readyNode("home", "amd64"), readyNode("other", "amd64")}
	replaced := &corev1.Pod{Spec: corev1.PodSpec{NodeName: "home"}}
	pvc := []corev1.Volume{{VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	for name, c := range map[string]struct {
		volumes []corev1.Volume
		full    []string
		want    string
	}{
		"another node is full":   {pvc, []string{"other"}, ""},
		"the PVC's node is full": {pvc, []string{"home"}, "home"},
		"the pod can move":       {nil, []string{"home"}, ""},
		"all nodes are full":     {nil, []string{"home", "other"}, "home"},
	} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{Volumes: c.volumes}}
		if got := blockingNode(pod, replaced, nodes, func(node string) bool { return slices.Contains(c.full, node) }); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
