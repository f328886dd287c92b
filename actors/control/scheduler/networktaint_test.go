package scheduler

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecheck"
)

// newTaintedCluster has two nodes of one pool. "tainted" has the PVC "data" and the pod "db", and "full" has no capacity.
func newTaintedCluster(t *testing.T, check nodecheck.Check) cluster {
	nodeMeta := func(name string) metav1.ObjectMeta {
		return metav1.ObjectMeta{Name: name, Labels: map[string]string{"host": name, "pool": "web"}}
	}
	onTainted := corev1.NodeSelectorTerm{MatchExpressions: selectTainted("host")}
	c := newCluster(t)
	for _, o := range []api.Object{
		&corev1.Node{ObjectMeta: nodeMeta("full")},
		&corev1.Node{
			ObjectMeta: nodeMeta("tainted"),
			Spec:       corev1.NodeSpec{Taints: []corev1.Taint{{Key: string(check), Effect: corev1.TaintEffectNoSchedule}}},
			Status: corev1.NodeStatus{
				Allocatable: corev1.ResourceList{corev1.ResourcePods: resource.MustParse("10")},
				Conditions:  []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
			},
		},
		&corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "data"}, Spec: corev1.PersistentVolumeSpec{
			NodeAffinity: &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{onTainted}}},
		}},
		&corev1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "data", Annotations: map[string]string{storagehelpers.AnnBindCompleted: "yes"}},
			Spec:       corev1.PersistentVolumeClaimSpec{VolumeName: "data"},
		},
		&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "db"}, Spec: corev1.PodSpec{NodeName: "tainted"}},
	} {
		c.set(api.KeyOf(o), o)
	}
	return c
}

func selectTainted(key string) []corev1.NodeSelectorRequirement {
	return []corev1.NodeSelectorRequirement{{Key: key, Operator: corev1.NodeSelectorOpIn, Values: []string{"tainted"}}}
}

func TestTheNetworkTaintSparesTiedAndHostNetworkPods(t *testing.T) {
	claim := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}
	byName := &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{
		NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchFields: selectTainted(metav1.ObjectNameField)}},
	}}
	besideAnyPod := &corev1.PodAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{
		{TopologyKey: "host", LabelSelector: &metav1.LabelSelector{}},
	}}
	cutOff := newTaintedCluster(t, nodecheck.PodNetwork)
	broken := newTaintedCluster(t, nodecheck.TestContainer)
	for name, test := range map[string]struct {
		spec corev1.PodSpec
		want string
	}{
		"no capacity elsewhere":    {corev1.PodSpec{}, ""},
		"a selector of both nodes": {corev1.PodSpec{NodeSelector: map[string]string{"pool": "web"}}, ""},
		"a selector of one node":   {corev1.PodSpec{NodeSelector: map[string]string{"host": "tainted"}}, "tainted"},
		"hostNetwork":              {corev1.PodSpec{HostNetwork: true}, "tainted"},
		"a volume":                 {corev1.PodSpec{Volumes: []corev1.Volume{{VolumeSource: claim}}}, "tainted"},
		"a DaemonSet":              {corev1.PodSpec{Affinity: &corev1.Affinity{NodeAffinity: byName}}, "tainted"},
		"pod affinity":             {corev1.PodSpec{Affinity: &corev1.Affinity{PodAffinity: besideAnyPod}}, "tainted"},
	} {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "new"}, Spec: test.spec}
		if got, message := cutOff.findNode(cutOff.newCycleState(pod)); got != test.want {
			t.Errorf("%s: got the node %q, want %q: %s", name, got, test.want, message)
		}
		if got := OtherNode(cutOff.hub)(pod); got != "" {
			t.Errorf("%s: a trial goes to the node %q, want none", name, got)
		}
		if got, _ := broken.findNode(broken.newCycleState(pod)); got != "" {
			t.Errorf("%s: got the node %q, which can start no container", name, got)
		}
	}
}

func TestADedicatedNodeIsNoAlternativeToACutOffNode(t *testing.T) {
	for taint, want := range map[string]string{"dedicated": "tainted", "tolerated": "", corev1.TaintNodeDiskPressure: ""} {
		c := newTaintedCluster(t, nodecheck.PodNetwork)
		other := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "full"}}
		other.Spec.Taints = []corev1.Taint{{Key: taint, Effect: corev1.TaintEffectNoSchedule}}
		c.set(api.KeyOf(other), other)
		pod := &corev1.Pod{Spec: corev1.PodSpec{Tolerations: []corev1.Toleration{{Key: "tolerated"}}}}
		if got, message := c.findNode(c.newCycleState(pod)); got != want {
			t.Errorf("%s: got the node %q, want %q: %s", taint, got, want, message)
		}
	}
}

func TestAHostNetworkPodPrefersANodeOnThePodNetwork(t *testing.T) {
	c := newTaintedCluster(t, nodecheck.PodNetwork)
	healthy := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "healthy"}, Status: corev1.NodeStatus{
		Allocatable: corev1.ResourceList{corev1.ResourcePods: resource.MustParse("10")},
		Conditions:  []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
	}}
	c.set(api.KeyOf(healthy), healthy)
	slightPreference := &corev1.NodeAffinity{PreferredDuringSchedulingIgnoredDuringExecution: []corev1.PreferredSchedulingTerm{
		{Weight: 1, Preference: corev1.NodeSelectorTerm{MatchExpressions: selectTainted("host")}},
	}}
	pod := &corev1.Pod{Spec: corev1.PodSpec{HostNetwork: true, Affinity: &corev1.Affinity{NodeAffinity: slightPreference}}}
	if got, message := c.findNode(c.newCycleState(pod)); got != healthy.Name {
		t.Errorf("got the node %q, want %q: %s", got, healthy.Name, message)
	}
}
