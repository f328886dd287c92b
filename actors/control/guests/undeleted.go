package guests

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	coreinformers "k8s.io/client-go/informers/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
)

// undeletedPods hides deletion timestamps from the attach/detach controller, so that a pod keeps its attachments until
// it reaches a terminal phase or is removed. Otherwise the controller detaches the volumes of a terminating pod whose
// status shows no running container, by force if necessary. On an unreachable node, that status is stale, and a
// container that was waiting may have started since.
type undeletedPods struct{ coreinformers.PodInformer }

func withoutDeletionTimestamp(pod *corev1.Pod) *corev1.Pod {
	if pod.DeletionTimestamp == nil {
		return pod
	}
	copied := *pod
	copied.DeletionTimestamp = nil
	return &copied
}

// Informer implements [coreinformers.PodInformer].
func (p undeletedPods) Informer() cache.SharedIndexInformer {
	return undeletedPodInformer{p.PodInformer.Informer()}
}

// Lister implements [coreinformers.PodInformer].
func (p undeletedPods) Lister() corelisters.PodLister {
	return undeletedPodLister{p.PodInformer.Lister()}
}

type undeletedPodInformer struct{ cache.SharedIndexInformer }

// AddEventHandlerWithOptions implements [cache.SharedInformer].
func (i undeletedPodInformer) AddEventHandlerWithOptions(h cache.ResourceEventHandler, options cache.HandlerOptions) (cache.ResourceEventHandlerRegistration, error) {
	return i.SharedIndexInformer.AddEventHandlerWithOptions(cache.ResourceEventHandlerDetailedFuncs{
		AddFunc:    func(pod any, initial bool) { h.OnAdd(withoutDeletionTimestamp(pod.(*corev1.Pod)), initial) },
		UpdateFunc: func(old, pod any) { h.OnUpdate(old, withoutDeletionTimestamp(pod.(*corev1.Pod))) },
		DeleteFunc: h.OnDelete,
	}, options)
}

type undeletedPodLister struct{ corelisters.PodLister }

// List implements [corelisters.PodLister].
func (l undeletedPodLister) List(selector labels.Selector) ([]*corev1.Pod, error) {
	pods, err := l.PodLister.List(selector)
	for i, pod := range pods {
		pods[i] = withoutDeletionTimestamp(pod)
	}
	return pods, err
}

// Pods implements [corelisters.PodLister].
func (l undeletedPodLister) Pods(namespace string) corelisters.PodNamespaceLister {
	return undeletedPodGetter{l.PodLister.Pods(namespace)}
}

type undeletedPodGetter struct{ corelisters.PodNamespaceLister }

// Get implements [corelisters.PodNamespaceLister].
func (g undeletedPodGetter) Get(name string) (*corev1.Pod, error) {
	pod, err := g.PodNamespaceLister.Get(name)
	if err != nil {
		return nil, err
	}
	return withoutDeletionTimestamp(pod), nil
}
