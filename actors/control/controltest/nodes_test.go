package controltest_test

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
)

func TestTaintsFollowConditions(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		key := api.Key{Resource: "nodes", Name: "n"}
		own := corev1.Taint{Key: "mine", Effect: corev1.TaintEffectNoSchedule}
		w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}, Spec: corev1.NodeSpec{Taints: []corev1.Taint{own}}})
		taints := func() (keys []string) {
			for _, taint := range w.Get(key).(*corev1.Node).Spec.Taints {
				keys = append(keys, taint.Key)
			}
			return keys
		}
		setConditions := func(conditions ...corev1.NodeCondition) {
			node := w.Get(key).DeepCopyObject().(*corev1.Node)
			node.Status.Conditions = conditions
			w.Must(command.Change{Op: command.Status, Key: key, Object: node})
		}
		setReady := func(status corev1.ConditionStatus) {
			setConditions(corev1.NodeCondition{Type: corev1.NodeReady, Status: status})
		}
		awaitsPlugin := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionFalse, Message: clusternet.PluginNotReady + "no configuration"}
		setReadyWith := func(of corev1.NodeConditionType) {
			setConditions(corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue}, corev1.NodeCondition{Type: of, Status: corev1.ConditionTrue})
		}
		for _, step := range []struct {
			do   func()
			want []string
		}{
			// A new Node has no Ready condition, which counts as Unknown.
			{func() {}, []string{"mine", corev1.TaintNodeUnreachable}},
			// The key appears twice: for NoSchedule and for NoExecute.
			{func() { setReady(corev1.ConditionFalse) }, []string{"mine", corev1.TaintNodeNotReady, corev1.TaintNodeNotReady}},
			{func() { setConditions(awaitsPlugin) }, []string{"mine", corev1.TaintNodeNotReady}}, // without the NoExecute taint
			{func() { setReady(corev1.ConditionTrue) }, []string{"mine"}},
			{func() { setReadyWith(corev1.NodeMemoryPressure) }, []string{"mine", corev1.TaintNodeMemoryPressure}},
			{func() { setReadyWith(corev1.NodeDiskPressure) }, []string{"mine", corev1.TaintNodeDiskPressure}},
			{func() { setReadyWith(corev1.NodePIDPressure) }, []string{"mine", corev1.TaintNodePIDPressure}},
			{func() { setReadyWith(corev1.NodeNetworkUnavailable) }, []string{"mine", corev1.TaintNodeNetworkUnavailable}},
			{func() { setReady(corev1.ConditionTrue) }, []string{"mine"}},
			{func() { controltest.Update(w, key, func(n *corev1.Node) { n.Spec.Unschedulable = true }) }, []string{"mine", corev1.TaintNodeUnschedulable}},
			{func() { controltest.Update(w, key, func(n *corev1.Node) { n.Spec.Unschedulable = false }) }, []string{"mine"}},
		} {
			step.do()
			if got := taints(); !slices.Equal(got, step.want) {
				t.Errorf("taints %v, want %v", got, step.want)
			}
		}
	})
}

// An agent that reports no Troupe version is outdated. Its warning is repeated after each Reminder period.
// addNodeWithVersion sets the kubeletVersion, in which Troupe's version follows "+troupe.". "×2" is the Event's count.
func TestAnUnsupportedVersionIsReported(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNodeWithVersion(w, "old", "v1.36.3+troupe")
		addNodeWithVersion(w, "new", "v1.36.3+troupe.v0.2.0")
		for _, want := range []string{"NodeOutdated×1", "NodeOutdated×2"} {
			if old, current := w.Reasons("default", "old"), w.Reasons("default", "new"); !slices.Contains(old, want) || slices.Contains(current, want) {
				t.Errorf("events: %v and %v, want %s for the old node only", old, current, want)
			}
			w.Advance(reconcile.Reminder)
		}
	})
}
