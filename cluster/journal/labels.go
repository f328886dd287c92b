package journal

import (
	"bytes"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/api"
)

const (
	pods     = "pods"
	services = "services"
)

// labelIndex finds pods by label, and Services by the pods that they select. It is derived from the
// stored values and never persisted. It holds only keys, so most updates do not touch it.
type labelIndex struct {
	labels    tree[struct{}] // label=value, then the object's key
	selectors tree[struct{}] // namespace, the selector's keys, their values, then the object's key
}

func newLabelIndex() labelIndex { return labelIndex{newTree[struct{}](), newTree[struct{}]()} }

func (x labelIndex) copy() labelIndex {
	return labelIndex{open(x.labels).copy(), open(x.selectors).copy()}
}

// update reindexes an object. A nil value means that the object does not exist.
func (x labelIndex) update(k api.Key, oldValue, newValue []byte) {
	switch k.Resource {
	case pods:
		reindex(x.labels, k, api.LabelsIn(oldValue), api.LabelsIn(newValue), labelKeys)
	case services:
		reindex(x.selectors, k, api.SelectorIn(oldValue), api.SelectorIn(newValue), selectorKeys)
	}
}

// reindex replaces the index entries of the object k. keys derives them from its encoded labels or selector.
func reindex(index tree[struct{}], k api.Key, oldValue, newValue api.Pairs, keys func(api.Key, api.Pairs) []string) {
	if bytes.Equal(oldValue, newValue) {
		return
	}
	for _, key := range keys(k, oldValue) {
		open(index).delete(key)
	}
	for _, key := range keys(k, newValue) {
		open(index).set(key, struct{}{})
	}
}

func labelKeys(k api.Key, labels api.Pairs) (keys []string) {
	object := objectKey(k)
	for label, value := range labels.All() {
		keys = append(keys, string(label)+"="+string(value)+keySep+object)
	}
	return keys
}

func selectorKeys(k api.Key, selector api.Pairs) []string {
	var labels, values []string
	for label, value := range selector.All() {
		labels = append(labels, string(label))
		values = append(values, string(value))
	}
	if len(labels) == 0 {
		return nil
	}
	return []string{k.Namespace + keySep + strings.Join(labels, ",") + keySep + strings.Join(values, ",") + keySep + objectKey(k)}
}

// Labelled returns the pods that have the rarest of the labels, sorted by key. That is a superset of
// the matching pods, which the caller must filter. An empty namespace means all namespaces.
func (s *State) Labelled(namespace string, labels map[string]string) []*Record {
	return slices.Collect(s.LabelledSeq(namespace, labels))
}

// LabelledSeq yields the pods that [State.Labelled] returns.
func (s *State) LabelledSeq(namespace string, labels map[string]string) iter.Seq[*Record] {
	keyPrefix := pods + keySep
	if namespace != "" {
		keyPrefix += namespace + keySep
	}
	if len(labels) == 0 {
		return open(s.objects).values(keyPrefix)
	}
	names := slices.Sorted(maps.Keys(labels))
	// Raise the limit until some label has fewer pods. That finds a rare label without counting all pods of
	// the common ones.
	for limit := 128; ; limit *= 4 {
		for _, name := range names {
			pair := name + "=" + labels[name] + keySep
			if open(s.labelIndex.labels).hasFewerThan(pair+keyPrefix, limit) {
				return s.lookup(s.labelIndex.labels, pair, keyPrefix)
			}
		}
	}
}

// Selecting returns the Services in namespace whose selector matches labels, sorted by key. It does
// one lookup per distinct set of selector keys.
func (s *State) Selecting(namespace string, labels map[string]string) (found []*Record) {
	prefix := namespace + keySep
	for from := prefix; ; {
		rest, more := strings.CutPrefix(open(s.labelIndex.selectors).seek(from), prefix)
		if !more {
			slices.SortFunc(found, func(a, b *Record) int { return a.Key.Compare(b.Key) })
			return found
		}
		keys, _, _ := strings.Cut(rest, keySep)
		if values, all := joinLabelValues(labels, keys); all {
			found = slices.AppendSeq(found, s.lookup(s.labelIndex.selectors, prefix+keys+keySep+values+keySep, ""))
		}
		from = prefix + keys + afterKeySep // skip to the next set of selector keys
	}
}

// joinLabelValues returns the values of the comma-separated keys, joined likewise, and whether labels has
// them all.
func joinLabelValues(labels map[string]string, keys string) (joined string, all bool) {
	var values []string
	for key := range strings.SplitSeq(keys, ",") {
		value, ok := labels[key]
		if !ok {
			return "", false
		}
		values = append(values, value)
	}
	return strings.Join(values, ","), true
}

// lookup yields the objects that are indexed under prefix and whose keys start with keyPrefix.
func (s *State) lookup(index tree[struct{}], prefix, keyPrefix string) iter.Seq[*Record] {
	return func(yield func(*Record) bool) {
		for key := range open(index).keys(prefix + keyPrefix) {
			if r, ok := open(s.objects).get(key[len(prefix):]); ok && !yield(r) {
				return
			}
		}
	}
}
