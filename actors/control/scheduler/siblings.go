package scheduler

import (
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/troupe-sh/troupe/api"
)

// A pod without spread constraints still keeps away from its siblings where it can: from the
// pods of its services and of its controller
// (https://kubernetes.io/docs/concepts/scheduling-eviction/topology-spread-constraints/#internal-default-constraints).

var usualSpread = [...]corev1.TopologySpreadConstraint{
	{TopologyKey: corev1.LabelHostname, MaxSkew: 3},
	{TopologyKey: corev1.LabelTopologyZone, MaxSkew: 5},
}

// service is the selector of one.
type service struct {
	mark  mark
	match labels.Set
}

func (s *state) seeService(key api.Key, is *corev1.Service) {
	if was := s.services[key]; was != nil {
		s.serving.remove(was.mark, was)
		delete(s.services, key)
	}
	if is == nil || len(is.Spec.Selector) == 0 {
		return
	}
	one := &service{match: is.Spec.Selector}
	for _, label := range slices.Sorted(maps.Keys(one.match)) {
		if m := (mark{key.Namespace, label, one.match[label]}); one.mark == (mark{}) || len(s.serving[m]) < len(s.serving[one.mark]) {
			one.mark = m
		}
	}
	s.services[key] = one
	s.serving.add(one.mark, one)
}

// siblings selects those of a pod; nil: it has none.
func (s *state) siblings(pod *corev1.Pod) *metav1.LabelSelector {
	var like metav1.LabelSelector
	for one := range s.serving.about(badgeOf(pod)) {
		if one.match.AsSelectorPreValidated().Matches(labels.Set(pod.Labels)) {
			like.MatchLabels = labels.Merge(like.MatchLabels, one.match)
		}
	}
	if theirs := s.controllersSelector(pod); theirs != nil {
		like.MatchLabels, like.MatchExpressions = labels.Merge(like.MatchLabels, theirs.MatchLabels), theirs.MatchExpressions
	}
	if len(like.MatchLabels)+len(like.MatchExpressions) == 0 {
		return nil
	}
	return &like
}

func (s *state) controllersSelector(pod *corev1.Pod) *metav1.LabelSelector {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil {
		return nil
	}
	switch [2]string{owner.APIVersion, owner.Kind} {
	case [2]string{"v1", "ReplicationController"}:
		if o := lookup[*corev1.ReplicationController](s, "replicationcontrollers", pod.Namespace, owner.Name); o != nil {
			return &metav1.LabelSelector{MatchLabels: o.Spec.Selector}
		}
	case [2]string{"apps/v1", "ReplicaSet"}:
		if o := lookup[*appsv1.ReplicaSet](s, "replicasets.apps", pod.Namespace, owner.Name); o != nil {
			return o.Spec.Selector
		}
	case [2]string{"apps/v1", "StatefulSet"}:
		if o := lookup[*appsv1.StatefulSet](s, "statefulsets.apps", pod.Namespace, owner.Name); o != nil {
			return o.Spec.Selector
		}
	}
	return nil
}

// softSpreads give points: a pod's own, else the usual ones, whose labels a machine may lack. They
// are asked for only where there is a choice: each pod of a daemon set would have counts of its own.
func (s *state) softSpreads(pod *corev1.Pod) (all spreads) {
	if len(pod.Spec.TopologySpreadConstraints) > 0 {
		return s.spreadsOf(pod, corev1.ScheduleAnyway)
	}
	like := s.siblings(pod)
	if like == nil {
		return nil
	}
	key := keyOf(pod.Namespace, like, pod.Spec.NodeSelector, pod.Spec.Affinity)
	for _, c := range usualSpread {
		c.LabelSelector = like
		all = append(all, spread{count: s.count(c.TopologyKey+key, func() count { return s.countOf(pod, c, nil) }), skew: int(c.MaxSkew), optional: true})
	}
	return all
}
