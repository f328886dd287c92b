package scheduler

import (
	"iter"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
)

// mark is a label in a namespace. What selects pods is filed under one that all of those have,
// so that a pod costs what concerns it, however many applications there are. The zero mark
// is every pod's.
type mark struct{ namespace, key, value string }

// badge is all that others select a pod by.
type badge struct {
	namespace string
	labels    labels.Set
	leaving   bool
}

func badgeOf(pod *corev1.Pod) badge {
	return badge{pod.Namespace, pod.Labels, pod.DeletionTimestamp != nil}
}

// marks are all that it has, the zero one too.
func (b badge) marks() iter.Seq[mark] {
	return func(yield func(mark) bool) {
		for key, value := range b.labels {
			if !yield(mark{b.namespace, key, value}) {
				return
			}
		}
		yield(mark{})
	}
}

// filed are things by their marks.
type filed[T comparable] map[mark]map[T]struct{}

func (f filed[T]) add(m mark, thing T) {
	if f[m] == nil {
		f[m] = map[T]struct{}{}
	}
	f[m][thing] = struct{}{}
}

func (f filed[T]) remove(m mark, thing T) {
	if delete(f[m], thing); len(f[m]) == 0 {
		delete(f, m)
	}
}

// about are those that may concern a pod.
func (f filed[T]) about(pod badge) iter.Seq[T] {
	return func(yield func(T) bool) {
		for m := range pod.marks() {
			for thing := range f[m] {
				if !yield(thing) {
					return
				}
			}
		}
	}
}

// rarest is the mark with the fewest tenants, of those that a selector asks for.
func (s *state) rarest(namespace string, selector labels.Selector) (best mark) {
	all, _ := selector.Requirements()
	for _, r := range all {
		values := r.ValuesUnsorted()
		if len(values) != 1 || r.Operator() != selection.Equals && r.Operator() != selection.In {
			continue
		}
		if m := (mark{namespace, r.Key(), values[0]}); best == (mark{}) || len(s.tenants[m]) < len(s.tenants[best]) {
			best = m
		}
	}
	return best
}
