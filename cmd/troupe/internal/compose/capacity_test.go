package compose

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/nodecheck"
)

// The pod mounts two PVCs. Node "b" has no obstacle of its own.
func TestAReplacementNeedsTheNodeOfItsVolumes(t *testing.T) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop"}}
	for _, claim := range []string{"data", "logs"} {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{VolumeSource: source})
	}
	nodes := []*corev1.Node{
		{ObjectMeta: metav1.ObjectMeta{Name: "a"}, Spec: corev1.NodeSpec{Taints: []corev1.Taint{{Key: "repair", Effect: corev1.TaintEffectNoSchedule}}}},
		{ObjectMeta: metav1.ObjectMeta{Name: "b"}, Spec: corev1.NodeSpec{Taints: []corev1.Taint{{Key: "slow", Effect: corev1.TaintEffectPreferNoSchedule}}}},
	}
	cutOff := nodes[1].DeepCopy()
	cutOff.Spec.Taints = []corev1.Taint{{Key: string(nodecheck.PodNetwork), Effect: corev1.TaintEffectNoSchedule}}
	withCutOff := []*corev1.Node{nodes[0], cutOff}
	const fits = "<nil>"
	for name, c := range map[string]struct {
		nodes       []*corev1.Node
		volumeNodes map[string]string
		want        string
	}{
		"new volumes can be on any node": {nodes, nil, fits},
		"a volume is on a tainted node":  {nodes, map[string]string{"logs": "a"}, "node a has the taint repair"},
		"a volume is on a cut-off node":  {withCutOff, map[string]string{"logs": "b"}, fits},
		"all nodes are cut off":          {[]*corev1.Node{cutOff, cutOff.DeepCopy()}, nil, fits},
		"no tie to a cut-off node":       {withCutOff, nil, "node b has the taint"},
		"a tenant sees no taint":         {nil, map[string]string{"logs": "a"}, fits},
		"a tenant sees split volumes":    {nil, map[string]string{"data": "b", "logs": "a"}, `"troupe -n shop volume move logs --to b"`},
	} {
		available := capacity{nodes: c.nodes, volumeNodes: c.volumeNodes}
		if got := fmt.Sprint(available.checkNodes(pod)); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestOnlyATaintThatCausesAnOutageStopsAnUpdate(t *testing.T) {
	memory := corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("64Mi")}
	for _, c := range []struct {
		taint   string // of node "a"
		oldNode string
		limits  corev1.ResourceList
		fits    bool
	}{
		{corev1.TaintNodeMemoryPressure, "a", memory, true},
		{corev1.TaintNodeMemoryPressure, "a", nil, false},
		{corev1.TaintNodeDiskPressure, "a", memory, false},
		{string(nodecheck.PodNetwork), "a", nil, true},
		{corev1.TaintNodeNotReady, "a", nil, true},
		{corev1.TaintNodeUnreachable, "a", nil, true},
		{corev1.TaintNodeUnreachable, "b", nil, false},
	} {
		node := &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: "a"},
			Spec:       corev1.NodeSpec{Taints: []corev1.Taint{{Key: c.taint, Effect: corev1.TaintEffectNoSchedule}}},
			Status:     corev1.NodeStatus{Allocatable: memory},
		}
		available := capacity{nodes: []*corev1.Node{node}, leaving: []corev1.Pod{{Spec: corev1.PodSpec{NodeName: c.oldNode}}}}
		pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Resources: corev1.ResourceRequirements{Limits: c.limits}}}}}
		if err := available.checkNodes(pod); (err == nil) != c.fits {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
