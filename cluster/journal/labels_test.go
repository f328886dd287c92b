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

func written(t *testing.T, o api.Object) Change {
	value, err := api.Encode(o)
	if err != nil {
		t.Fatal(err)
	}
	return Change{Key: api.KeyOf(o), Value: value}
}

// filterRecords filters records by a predicate on their objects.
func filterRecords(t *testing.T, records []*Record, are func(api.Object) bool) []string {
	return names(slices.DeleteFunc(records, func(r *Record) bool {
		o, err := r.Object()
		if err != nil {
			t.Fatal(err)
		}
		return !are(o)
	}))
}

func TestLabelIndexMatchesAFullScan(t *testing.T) {
	chance := rand.New(rand.NewPCG(1, 2))
	one := func(of ...string) string { return of[chance.IntN(len(of))] }
	some := func() labels.Set { // some values are prefixes of others
		set := labels.Set{}
		for range chance.IntN(4) {
			set[one("a", "ab", "b", "a/b")] = one("", "x", "xy")
		}
		return set
	}
	s, found := NewState(api.Decode), 0
	for round := range 1000 {
		meta := metav1.ObjectMeta{Namespace: one("n", "nn"), Name: fmt.Sprint(chance.IntN(20)), Labels: some()}
		c := written(t, &corev1.Pod{ObjectMeta: meta})
		if chance.IntN(2) == 0 {
			c = written(t, &corev1.Service{ObjectMeta: meta, Spec: corev1.ServiceSpec{Selector: some()}})
		}
		if chance.IntN(4) == 0 {
			c.Value = nil
		}
		before := s
		if s = must(t, s, c); round%50 == 0 {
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
			in, set := one("", "n", "nn"), some()
			has := func(o api.Object) bool { return set.AsSelectorPreValidated().Matches(labels.Set(o.GetLabels())) }
			if got, want := filterRecords(t, s.Labelled(in, set), has), filterRecords(t, s.List(pods, in), has); !slices.Equal(got, want) {
				t.Fatalf("round %d: the pods of %q with %v are %v, want %v", round, in, set, got, want)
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
		t.Errorf("only %d services were to be found", found)
	}
}

func TestPodLookupUsesTheRarestLabel(t *testing.T) {
	var all []Change
	for i := range 3000 {
		all = append(all, written(t, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: fmt.Sprint(i), Labels: map[string]string{"all": "yes", "tenth": fmt.Sprint(i % 10)},
		}}))
	}
	s := must(t, NewState(api.Decode), all...)
	if n := len(s.Labelled("default", map[string]string{"all": "yes", "tenth": "3"})); n != 300 {
		t.Errorf("%d are looked at", n)
	}
	for i := range all {
		all[i].Value = nil
	}
	if n := must(t, s, all...).labelIndex.labels.items.Len(); n > 0 {
		t.Errorf("%d labels outlive their pods", n)
	}
}
