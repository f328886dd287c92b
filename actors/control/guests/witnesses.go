package guests

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"
	coreinformers "k8s.io/client-go/informers/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"

	"github.com/troupe-sh/troupe/api/witness"
)

// withoutWitnesses hides witnesses (servers that vote but run no workloads) from the DaemonSet controller. A
// taint would not be enough, because many DaemonSets tolerate all taints.
type withoutWitnesses struct{ coreinformers.NodeInformer }

// Lister implements [coreinformers.NodeInformer].
func (i withoutWitnesses) Lister() corelisters.NodeLister {
	return listerWithoutWitnesses{i.NodeInformer.Lister()}
}

type listerWithoutWitnesses struct{ corelisters.NodeLister }

// List implements [corelisters.NodeLister].
func (l listerWithoutWitnesses) List(selector labels.Selector) ([]*corev1.Node, error) {
	nodes, err := l.NodeLister.List(selector)
	return slices.DeleteFunc(nodes, witness.Is), err
}

// Get implements [corelisters.NodeLister].
func (l listerWithoutWitnesses) Get(name string) (*corev1.Node, error) {
	n, err := l.NodeLister.Get(name)
	if witness.Is(n) {
		return nil, apierrors.NewNotFound(corev1.Resource("node"), name)
	}
	return n, err
}
