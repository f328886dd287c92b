package journal

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/troupe-sh/troupe/api"
)

func putChange(t *testing.T, o api.Object) Change {
	value, err := api.Encode(o)
	if err != nil {
		t.Fatal(err)
	}
	return Change{Key: api.KeyOf(o), Value: value}
}

// filterRecords filters records by a predicate on their objects.
func filterRecords(t *testing.T, records []*Record, matches func(api.Object) bool) []string {
	return names(slices.DeleteFunc(records, func(r *Record) bool {
		o, err := r.Object()
		if err != nil {
			t.Fatal(err)
		}
		return !matches(o)
	}))
}

// Labelled returns candidate pods for a selector, and Selecting the Services that select a pod's labels. Both must
// agree with a scan: in the new state, in the immutable previous one, and after a snapshot.
func TestLabelIndexMatchesAFullScan(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(of ...string) string { return of[random.IntN(len(of))] }
	randomLabels := func() labels.Set { // some values are prefixes of others
		set := labels.Set{}
		for range random.IntN(4) {
			set[pick("a", "ab", "b", "a/b")] = pick("", "x", "xy")
		}
		return set
	}
	s, found := NewState(api.Decode), 0
	for round := range 1000 {
		meta := metav1.ObjectMeta{Namespace: pick("n", "nn"), Name: fmt.Sprint(random.IntN(20)), Labels: randomLabels()}
		c := putChange(t, &corev1.Pod{ObjectMeta: meta})
		if random.IntN(2) == 0 {
			c = putChange(t, &corev1.Service{ObjectMeta: meta, Spec: corev1.ServiceSpec{Selector: randomLabels()}})
		}
		if random.IntN(4) == 0 {
			c.Value = nil
		}
		before := s
		if s = mustApply(t, s, c); round%50 == 0 {
			var saved bytes.Buffer
			err := s.Encode(&saved)
			if err == nil {
				s, err = DecodeState(&saved, api.Decode)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		for _, s := range []*State{before, s} {
			namespace, set := pick("", "n", "nn"), randomLabels()
			has := func(o api.Object) bool { return set.AsSelectorPreValidated().Matches(labels.Set(o.GetLabels())) }
			if got, want := filterRecords(t, s.Labelled(namespace, set), has), filterRecords(t, s.List(pods, namespace), has); !slices.Equal(got, want) {
				t.Fatalf("round %d: the pods of %q with %v are %v, want %v", round, namespace, set, got, want)
			}
			want := filterRecords(t, s.List(services, meta.Namespace), func(o api.Object) bool {
				selector := labels.Set(o.(*corev1.Service).Spec.Selector)
				return len(selector) > 0 && selector.AsSelectorPreValidated().Matches(set)
			})
			if got := names(s.Selecting(meta.Namespace, set)); !slices.Equal(got, want) {
				t.Fatalf("round %d: %v is selected by %v, want %v", round, set, got, want)
			}
			found += len(want)
		}
	}
	if found < 100 {
		t.Errorf("only %d Services matched, want at least 100 for a meaningful test", found)
	}
}

func TestPodLookupUsesTheRarestLabel(t *testing.T) {
	var all []Change
	for i := range 3000 {
		all = append(all, putChange(t, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: fmt.Sprint(i), Labels: map[string]string{"all": "yes", "tenth": fmt.Sprint(i % 10)},
		}}))
	}
	s := mustApply(t, NewState(api.Decode), all...)
	if n := len(s.Labelled("default", map[string]string{"all": "yes", "tenth": "3"})); n != 300 {
		t.Errorf("got %d candidates, want the 300 pods with the rarer label", n)
	}
	for i := range all {
		all[i].Value = nil
	}
	if n := open(mustApply(t, s, all...).labelIndex.labels).len(); n > 0 {
		t.Errorf("%d labels outlive their pods", n)
	}
}
