package guests

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	coreinformers "k8s.io/client-go/informers/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// detachSafePods hides deletion timestamps from the attach/detach controller, so that a pod keeps its attachments until
// it reaches a terminal phase or is removed. Otherwise the controller detaches the volumes of a terminating pod whose
// status shows no running container, by force if necessary. On an unreachable node, that status is stale, and a
// container that was waiting may have started since. A node that has stopped cleanly is exempt.
type detachSafePods struct {
	coreinformers.PodInformer
	hub *journal.Hub
}

func forDetaching(hub *journal.Hub, pod *corev1.Pod) *corev1.Pod {
	if pod.DeletionTimestamp == nil {
		return pod
	}
	copied := *pod
	// A node reports a volume before it mounts it, and reports none after a clean stop.
	node := journal.MustGet[*corev1.Node](hub, "", pod.Spec.NodeName)
	mayUseVolumes := node == nil || len(node.Status.VolumesInUse) > 0
	isInterrupted := func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Reason == shutdown.InterruptedReason
	}
	switch {
	case mayUseVolumes:
		copied.DeletionTimestamp = nil
	case slices.ContainsFunc(pod.Status.Conditions, isInterrupted): // its containers still appear to run
		copied.Status.Phase = corev1.PodFailed
	}
	return &copied
}

// Informer implements [coreinformers.PodInformer].
func (p detachSafePods) Informer() cache.SharedIndexInformer {
	return detachSafePodInformer{p.PodInformer.Informer(), p.hub}
}

// Lister implements [coreinformers.PodInformer].
func (p detachSafePods) Lister() corelisters.PodLister {
	return detachSafePodLister{p.PodInformer.Lister(), p.hub}
}

type detachSafePodInformer struct {
	cache.SharedIndexInformer
	hub *journal.Hub
}

// AddEventHandlerWithOptions implements [cache.SharedInformer].
func (i detachSafePodInformer) AddEventHandlerWithOptions(h cache.ResourceEventHandler, options cache.HandlerOptions) (cache.ResourceEventHandlerRegistration, error) {
	return i.SharedIndexInformer.AddEventHandlerWithOptions(cache.ResourceEventHandlerDetailedFuncs{
		AddFunc:    func(pod any, initial bool) { h.OnAdd(forDetaching(i.hub, pod.(*corev1.Pod)), initial) },
		UpdateFunc: func(old, pod any) { h.OnUpdate(old, forDetaching(i.hub, pod.(*corev1.Pod))) },
		DeleteFunc: h.OnDelete,
	}, options)
}

type detachSafePodLister struct {
	corelisters.PodLister
	hub *journal.Hub
}

// List implements [corelisters.PodLister].
func (l detachSafePodLister) List(selector labels.Selector) ([]*corev1.Pod, error) {
	pods, err := l.PodLister.List(selector)
	for i, pod := range pods {
		pods[i] = forDetaching(l.hub, pod)
	}
	return pods, err
}

// Pods implements [corelisters.PodLister].
func (l detachSafePodLister) Pods(namespace string) corelisters.PodNamespaceLister {
	return detachSafePodGetter{l.PodLister.Pods(namespace), l.hub}
}

type detachSafePodGetter struct {
	corelisters.PodNamespaceLister
	hub *journal.Hub
}

// Get implements [corelisters.PodNamespaceLister].
func (g detachSafePodGetter) Get(name string) (*corev1.Pod, error) {
	pod, err := g.PodNamespaceLister.Get(name)
	if err != nil {
		return nil, err
	}
	return forDetaching(g.hub, pod), nil
}
