package guests

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"
	coreinformers "k8s.io/client-go/informers/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"

	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/api/witness"
)

// daemonNodes is the DaemonSet controller's view of the nodes.
//
// It hides witnesses (servers that vote but run no workloads), because many DaemonSets tolerate all taints. It also
// hides the taint for a cut-off pod network, with which an update would delete the node's pod and create no new one.
type daemonNodes struct{ coreinformers.NodeInformer }

// Lister implements [coreinformers.NodeInformer].
func (i daemonNodes) Lister() corelisters.NodeLister {
	return daemonNodeLister{i.NodeInformer.Lister()}
}

type daemonNodeLister struct{ corelisters.NodeLister }

// List implements [corelisters.NodeLister].
func (l daemonNodeLister) List(selector labels.Selector) ([]*corev1.Node, error) {
	nodes, err := l.NodeLister.List(selector)
	for i, n := range nodes {
		nodes[i] = withoutNetworkTaint(n)
	}
	return slices.DeleteFunc(nodes, witness.Is), err
}

// Get implements [corelisters.NodeLister].
func (l daemonNodeLister) Get(name string) (*corev1.Node, error) {
	n, err := l.NodeLister.Get(name)
	if witness.Is(n) {
		return nil, apierrors.NewNotFound(corev1.Resource("node"), name)
	}
	return withoutNetworkTaint(n), err
}

func withoutNetworkTaint(n *corev1.Node) *corev1.Node {
	if n == nil || !nodecheck.PodNetwork.HasTainted(n) {
		return n
	}
	n = n.DeepCopy()
	n.Spec.Taints = slices.DeleteFunc(n.Spec.Taints, nodecheck.PodNetwork.IsTaint)
	return n
}
