package guests

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/internal/must"
)

func TestDaemonSetsIgnoreOnlyTheNetworkTaint(t *testing.T) {
	stored := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}}
	for _, check := range nodecheck.All {
		stored.Spec.Taints = append(stored.Spec.Taints, corev1.Taint{Key: string(check), Effect: corev1.TaintEffectNoSchedule})
	}
	nodes := cache.NewIndexer(cache.MetaNamespaceKeyFunc, nil)
	must.Succeed(t, nodes.Add(stored))
	lister := daemonNodeLister{corelisters.NewNodeLister(nodes)}
	for _, n := range append(must.Get(lister.List(labels.Everything()))(t), must.Get(lister.Get("n1"))(t)) {
		if nodecheck.PodNetwork.HasTainted(n) || !nodecheck.TestContainer.HasTainted(n) {
			t.Errorf("got the taints %v, want only that of the test container", n.Spec.Taints)
		}
	}
	if !nodecheck.PodNetwork.HasTainted(stored) {
		t.Error("the shared Node was modified")
	}
}
