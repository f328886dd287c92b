package guests

import (
	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	appsinformers "k8s.io/client-go/informers/apps/v1"
	appslisters "k8s.io/client-go/listers/apps/v1"

	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// awakeSets hides sleeping StatefulSets (whose pods were stopped for being idle) from their controller,
// which then neither re-creates their pods nor updates their status. Showing it zero replicas instead would
// delete the PVCs of a StatefulSet whose retention policy is whenScaled: Delete.
type awakeSets struct {
	appsinformers.StatefulSetInformer
	hub *journal.Hub // this node's replica of the cluster state
}

// Lister implements [appsinformers.StatefulSetInformer].
func (i awakeSets) Lister() appslisters.StatefulSetLister {
	return awakeSetLister{i.StatefulSetInformer.Lister(), i.hub}
}

type awakeSetLister struct {
	appslisters.StatefulSetLister
	hub *journal.Hub
}

// StatefulSets implements [appslisters.StatefulSetLister].
func (l awakeSetLister) StatefulSets(namespace string) appslisters.StatefulSetNamespaceLister {
	return awakeSetsIn{l.StatefulSetLister.StatefulSets(namespace), l.hub, namespace}
}

type awakeSetsIn struct {
	appslisters.StatefulSetNamespaceLister
	hub       *journal.Hub
	namespace string
}

// Get implements [appslisters.StatefulSetNamespaceLister]. It checks the hub, because the informer
// of pods can report their deletion before the informer of StatefulSets reports the annotation.
func (l awakeSetsIn) Get(name string) (*appsv1.StatefulSet, error) {
	if set := journal.MustGet[*appsv1.StatefulSet](l.hub, l.namespace, name); set != nil && sleep.Frozen(set) {
		return nil, apierrors.NewNotFound(appsv1.Resource("statefulset"), name)
	}
	return l.StatefulSetNamespaceLister.Get(name)
}
