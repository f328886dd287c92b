package informers

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	coreinformers "k8s.io/client-go/informers/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// ByLabels wraps a pod informer so that its namespace lister uses the journal's label index instead of
// scanning all pods. A list may be ahead of the informer's events.
func ByLabels(hub *journal.Hub, pods coreinformers.PodInformer) coreinformers.PodInformer {
	return podInformer{pods, hub}
}

type podInformer struct {
	coreinformers.PodInformer
	hub *journal.Hub
}

// Lister implements [coreinformers.PodInformer].
func (i podInformer) Lister() corelisters.PodLister { return podLister{i.PodInformer.Lister(), i.hub} }

type podLister struct {
	corelisters.PodLister
	hub *journal.Hub
}

// Pods implements [corelisters.PodLister].
func (l podLister) Pods(namespace string) corelisters.PodNamespaceLister {
	return namespacePodLister{l.PodLister.Pods(namespace), l.hub, namespace}
}

type namespacePodLister struct {
	corelisters.PodNamespaceLister
	hub       *journal.Hub
	namespace string
}

// List implements [corelisters.PodNamespaceLister].
func (l namespacePodLister) List(selector labels.Selector) (pods []*corev1.Pod, _ error) {
	if labels.MatchesNothing(selector) {
		return nil, nil
	}
	candidates := l.hub.Snapshot().Labelled(l.namespace, api.Exact(selector)) // matched by the equality requirements only
	for _, r := range candidates {
		p, err := journal.Decode[*corev1.Pod](r)
		if err != nil {
			return nil, err
		}
		if selector.Matches(labels.Set(p.Labels)) {
			pods = append(pods, p)
		}
	}
	return pods, nil
}
