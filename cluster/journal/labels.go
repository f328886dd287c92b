package journal

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/api"
)

const (
	pods     = "pods"
	services = "services"
)

// selection finds pods by their labels, and services by the pods that they select. It is read
// from the values and never stored. It has keys alone, so that most changes leave it as it is.
type selection struct {
	labels    tree[struct{}] // label=value, then the object's key
	selectors tree[struct{}] // namespace, the selector's keys, their values, then the object's key
}

func newSelection() selection { return selection{newTree[struct{}](), newTree[struct{}]()} }

func (x selection) copy() selection { return selection{x.labels.copy(), x.selectors.copy()} }

// put notes that an object's value was one and is another; nil: none.
func (x selection) put(k api.Key, was, is []byte) {
	switch k.Resource {
	case pods:
		replace(x.labels, k, api.LabelsIn(was), api.LabelsIn(is), labelKeys)
	case services:
		replace(x.selectors, k, api.SelectorIn(was), api.SelectorIn(is), selectorKeys)
	}
}

func replace(in tree[struct{}], k api.Key, was, is api.Pairs, keys func(api.Key, api.Pairs) []string) {
	if bytes.Equal(was, is) {
		return
	}
	for _, key := range keys(k, was) {
		in.delete(key)
	}
	for _, key := range keys(k, is) {
		in.set(key, struct{}{})
	}
}

func labelKeys(k api.Key, labels api.Pairs) (keys []string) {
	object := objectKey(k)
	for label, value := range labels.All() {
		keys = append(keys, string(label)+"="+string(value)+sep+object)
	}
	return keys
}

func selectorKeys(k api.Key, selector api.Pairs) []string {
	var labels, values []string
	for label, value := range selector.All() {
		labels, values = append(labels, string(label)), append(values, string(value))
	}
	if len(labels) == 0 {
		return nil
	}
	return []string{k.Namespace + sep + strings.Join(labels, ",") + sep + strings.Join(values, ",") + sep + objectKey(k)}
}

// Labelled returns pods among which are all that have these labels, sorted by key: those of
// one namespace, or of all if namespace is empty. They are those with the rarest of the labels.
func (s *State) Labelled(namespace string, labels map[string]string) []*Record {
	if len(labels) == 0 {
		return s.List(pods, namespace)
	}
	within := pods + sep
	if namespace != "" {
		within += namespace + sep
	}
	names := slices.Sorted(maps.Keys(labels))
	for most := 128; ; most *= 4 { // no label is counted much further than the rarest
		for _, name := range names {
			if pair := name + "=" + labels[name] + sep; s.selection.labels.fewer(pair+within, most) {
				return s.named(s.selection.labels, pair, within)
			}
		}
	}
}

// Selecting returns the services of a namespace whose selector these labels meet, sorted by key.
// It looks once for each set of keys by which any of them selects.
func (s *State) Selecting(namespace string, labels map[string]string) (found []*Record) {
	in := namespace + sep
	for from := in; ; {
		rest, more := strings.CutPrefix(s.selection.selectors.from(from), in)
		if !more {
			slices.SortFunc(found, func(a, b *Record) int { return a.Key.Compare(b.Key) })
			return found
		}
		keys, _, _ := strings.Cut(rest, sep)
		if values, all := valuesOf(labels, keys); all {
			found = append(found, s.named(s.selection.selectors, in+keys+sep+values+sep, "")...)
		}
		from = in + keys + afterSep
	}
}

func valuesOf(labels map[string]string, keys string) (joined string, all bool) {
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

// named are the objects whose keys follow a prefix in an index, and begin with within.
func (s *State) named(index tree[struct{}], prefix, within string) (records []*Record) {
	for key := range index.keys(prefix + within) {
		if r, ok := s.objects.get(key[len(prefix):]); ok {
			records = append(records, r)
		}
	}
	return records
}
