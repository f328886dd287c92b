package guests

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	coreinformers "k8s.io/client-go/informers/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// lastingPods hides deletion timestamps from the attach/detach controller, so that a pod keeps its attachments until
// it reaches a terminal phase or is removed. Otherwise the controller detaches the volumes of a terminating pod whose
// status shows no running container, by force if necessary. On an unreachable node, that status is stale, and a
// container that was waiting may have started since.
type lastingPods struct {
	coreinformers.PodInformer
	hub *journal.Hub
}

func withoutDeletionTimestamp(hub *journal.Hub, pod *corev1.Pod) *corev1.Pod {
	if pod.DeletionTimestamp == nil {
		return pod
	}
	// A node reports a volume before it mounts it. One that has shut down cleanly reports none.
	if node := journal.MustGet[*corev1.Node](hub, "", pod.Spec.NodeName); node != nil && len(node.Status.VolumesInUse) == 0 {
		return pod
	}
	copied := *pod
	copied.DeletionTimestamp = nil
	return &copied
}

// Informer implements [coreinformers.PodInformer].
func (p lastingPods) Informer() cache.SharedIndexInformer {
	return lastingPodInformer{p.PodInformer.Informer(), p.hub}
}

// Lister implements [coreinformers.PodInformer].
func (p lastingPods) Lister() corelisters.PodLister {
	return lastingPodLister{p.PodInformer.Lister(), p.hub}
}

type lastingPodInformer struct {
	cache.SharedIndexInformer
	hub *journal.Hub
}

// AddEventHandlerWithOptions implements [cache.SharedInformer].
func (i lastingPodInformer) AddEventHandlerWithOptions(h cache.ResourceEventHandler, options cache.HandlerOptions) (cache.ResourceEventHandlerRegistration, error) {
	return i.SharedIndexInformer.AddEventHandlerWithOptions(cache.ResourceEventHandlerDetailedFuncs{
		AddFunc:    func(pod any, initial bool) { h.OnAdd(withoutDeletionTimestamp(i.hub, pod.(*corev1.Pod)), initial) },
		UpdateFunc: func(old, pod any) { h.OnUpdate(old, withoutDeletionTimestamp(i.hub, pod.(*corev1.Pod))) },
		DeleteFunc: h.OnDelete,
	}, options)
}

type lastingPodLister struct {
	corelisters.PodLister
	hub *journal.Hub
}

// List implements [corelisters.PodLister].
func (l lastingPodLister) List(selector labels.Selector) ([]*corev1.Pod, error) {
	pods, err := l.PodLister.List(selector)
	for i, pod := range pods {
		pods[i] = withoutDeletionTimestamp(l.hub, pod)
	}
	return pods, err
}

// Pods implements [corelisters.PodLister].
func (l lastingPodLister) Pods(namespace string) corelisters.PodNamespaceLister {
	return lastingPodGetter{l.PodLister.Pods(namespace), l.hub}
}

type lastingPodGetter struct {
	corelisters.PodNamespaceLister
	hub *journal.Hub
}

// Get implements [corelisters.PodNamespaceLister].
func (g lastingPodGetter) Get(name string) (*corev1.Pod, error) {
	pod, err := g.PodNamespaceLister.Get(name)
	if err != nil {
		return nil, err
	}
	return withoutDeletionTimestamp(g.hub, pod), nil
}
