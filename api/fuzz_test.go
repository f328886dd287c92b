package api_test

import (
	"maps"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
)

// The readers that skip decoding must accept any bytes, and agree with the decoder on what
// Encode writes.
func FuzzStoredValues(f *testing.F) {
	labels := map[string]string{"app": "web", "tier": ""}
	seed, err := api.Encode(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: "a", Labels: labels}, Spec: corev1.ServiceSpec{Selector: labels}})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed)
	f.Add([]byte(api.Magic))
	collect := func(pairs api.Pairs) map[string]string {
		all := map[string]string{}
		for key, value := range pairs.All() {
			all[string(key)] = string(value)
		}
		return all
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		collect(api.LabelsIn(value))
		collect(api.SelectorIn(value))
		_, _ = api.AppendItem(nil, value, 1)
		o, err := api.Decode(api.Key{Resource: "services"}, value, 1)
		if err != nil {
			return
		}
		if value, err = api.Encode(o); err != nil {
			t.Fatal(err)
		}
		s := o.(*corev1.Service)
		if got := collect(api.LabelsIn(value)); !maps.Equal(got, s.Labels) {
			t.Errorf("labels %q, want %q", got, s.Labels)
		}
		if got := collect(api.SelectorIn(value)); !maps.Equal(got, s.Spec.Selector) {
			t.Errorf("selector %q, want %q", got, s.Spec.Selector)
		}
		var list corev1.ServiceList
		item, err := api.AppendItem(nil, value, 1)
		if err != nil || list.Unmarshal(item) != nil || len(list.Items) != 1 || !api.Same(&list.Items[0], s) {
			t.Errorf("as a list item: %v, %v", list.Items, err)
		}
	})
}
