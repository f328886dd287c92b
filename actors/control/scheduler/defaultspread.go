package scheduler

import (
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// defaultSpreadConstraints apply to a pod without constraints of its own. They prefer to spread the pods of
// the same Services and controller
// (https://kubernetes.io/docs/concepts/scheduling-eviction/topology-spread-constraints/#internal-default-constraints).
var defaultSpreadConstraints = [...]corev1.TopologySpreadConstraint{
	{TopologyKey: corev1.LabelHostname, MaxSkew: 3},
	{TopologyKey: corev1.LabelTopologyZone, MaxSkew: 5},
}

// serviceSelector is a Service's pod selector and its key in state.serviceIndex.
type serviceSelector struct {
	indexKey indexKey
	match    labels.Set
}

// updateService indexes a Service's selector under the label that the fewest other Services use.
// current is nil after a deletion.
func (s *state) updateService(key api.Key, current *corev1.Service) {
	if old := s.services[key]; old != nil {
		s.serviceIndex.remove(old.indexKey, old)
		delete(s.services, key)
	}
	if current == nil || len(current.Spec.Selector) == 0 {
		return
	}
	service := &serviceSelector{match: current.Spec.Selector}
	for _, label := range slices.Sorted(maps.Keys(service.match)) {
		candidate := indexKey{key.Namespace, label, service.match[label]}
		isFirst := service.indexKey == indexKey{}
		if isFirst || len(s.serviceIndex[candidate]) < len(s.serviceIndex[service.indexKey]) {
			service.indexKey = candidate
		}
	}
	s.services[key] = service
	s.serviceIndex.add(service.indexKey, service)
}

// defaultSpreadSelector merges the selectors of the pod's Services and controller. It is nil if there are none.
func (s *state) defaultSpreadSelector(pod *corev1.Pod) *metav1.LabelSelector {
	var selector metav1.LabelSelector
	for service := range s.serviceIndex.candidates(podMetaOf(pod)) {
		if service.match.AsSelectorPreValidated().Matches(labels.Set(pod.Labels)) {
			selector.MatchLabels = labels.Merge(selector.MatchLabels, service.match)
		}
	}
	if owner := s.controllerSelector(pod); owner != nil {
		selector.MatchLabels = labels.Merge(selector.MatchLabels, owner.MatchLabels)
		selector.MatchExpressions = owner.MatchExpressions
	}
	if len(selector.MatchLabels)+len(selector.MatchExpressions) == 0 {
		return nil
	}
	return &selector
}

func (s *state) controllerSelector(pod *corev1.Pod) *metav1.LabelSelector {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil {
		return nil
	}
	switch [2]string{owner.APIVersion, owner.Kind} {
	case [2]string{"v1", "ReplicationController"}:
		if controller := journal.MustGet[*corev1.ReplicationController](s.hub, pod.Namespace, owner.Name); controller != nil {
			return &metav1.LabelSelector{MatchLabels: controller.Spec.Selector}
		}
	case [2]string{"apps/v1", "ReplicaSet"}:
		if controller := journal.MustGet[*appsv1.ReplicaSet](s.hub, pod.Namespace, owner.Name); controller != nil {
			return controller.Spec.Selector
		}
	case [2]string{"apps/v1", "StatefulSet"}:
		if controller := journal.MustGet[*appsv1.StatefulSet](s.hub, pod.Namespace, owner.Name); controller != nil {
			return controller.Spec.Selector
		}
	}
	return nil
}

// softConstraintsOf returns the pod's ScheduleAnyway constraints, or the defaults if it has no constraints.
// Call it only if several nodes are feasible: every DaemonSet pod would create its own counts.
func (s *state) softConstraintsOf(pod *corev1.Pod) (all spreadConstraints) {
	if len(pod.Spec.TopologySpreadConstraints) > 0 {
		return s.constraintsOf(pod, corev1.ScheduleAnyway)
	}
	selector := s.defaultSpreadSelector(pod)
	if selector == nil {
		return nil
	}
	key := cacheKey(pod.Namespace, selector, pod.Spec.NodeSelector, pod.Spec.Affinity)
	for _, c := range defaultSpreadConstraints {
		c.LabelSelector = selector
		count := s.cachedCount(c.TopologyKey+key, func() podCount { return s.newSpreadCount(pod, c, nil) })
		all = append(all, spreadConstraint{podCount: count, maxSkew: int(c.MaxSkew), optional: true})
	}
	return all
}
