package scheduler

import (
	"iter"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
)

// indexKey is a pod label in a namespace. A selector is indexed under one key that all its matching pods
// have, so the work per pod depends on the selectors that may match it and not on the number of
// applications. Every pod has the zero key.
type indexKey struct{ namespace, key, value string }

// podMeta is the part of a pod that affinity terms and spread constraints match against.
type podMeta struct {
	namespace   string
	labels      labels.Set
	terminating bool
}

func podMetaOf(pod *corev1.Pod) podMeta {
	return podMeta{pod.Namespace, pod.Labels, pod.DeletionTimestamp != nil}
}

// indexKeys yields a key for each of the pod's labels, and the zero key.
func (b podMeta) indexKeys() iter.Seq[indexKey] {
	return func(yield func(indexKey) bool) {
		for key, value := range b.labels {
			if !yield(indexKey{b.namespace, key, value}) {
				return
			}
		}
		yield(indexKey{})
	}
}

// labelIndex holds a set of items for each indexKey.
type labelIndex[T comparable] map[indexKey]map[T]struct{}

func (f labelIndex[T]) add(key indexKey, item T) {
	if f[key] == nil {
		f[key] = map[T]struct{}{}
	}
	f[key][item] = struct{}{}
}

func (f labelIndex[T]) remove(key indexKey, item T) {
	delete(f[key], item)
	if len(f[key]) == 0 {
		delete(f, key)
	}
}

// candidates yields the items under any of the pod's keys. The caller must still check that they match.
func (f labelIndex[T]) candidates(pod podMeta) iter.Seq[T] {
	return func(yield func(T) bool) {
		for key := range pod.indexKeys() {
			for item := range f[key] {
				if !yield(item) {
					return
				}
			}
		}
	}
}

// mostSelectiveKey returns the label with the fewest pods among those that selector requires, or the zero key.
func (s *state) mostSelectiveKey(namespace string, selector labels.Selector) (best indexKey) {
	all, _ := selector.Requirements()
	for _, r := range all {
		values := r.ValuesUnsorted()
		if len(values) != 1 || r.Operator() != selection.Equals && r.Operator() != selection.In {
			continue
		}
		key := indexKey{namespace, r.Key(), values[0]}
		isFirst := best == indexKey{}
		if isFirst || len(s.podIndex[key]) < len(s.podIndex[best]) {
			best = key
		}
	}
	return best
}
