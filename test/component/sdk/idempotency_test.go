package sdk_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/sdk"
)

// configMap(name) in objects_test.go has the data a=1, and s.Must stores it. s.Journal.Hub() is the server's datastore,
// whose Seq counts all changes. s.Down and s.Up restart the server without losing data.

// WithID sets an idempotency key. A call with the same key and arguments returns its first result, so of the writes x,
// y, x, y only two change the store.
func TestAKeyAppliesEachDistinctWriteOnce(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	ctx := sdk.WithID(t.Context(), "any text: ü\n")
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	for name, write := range map[string]func(*corev1.ConfigMap) (*corev1.ConfigMap, error){
		"create": func(m *corev1.ConfigMap) (*corev1.ConfigMap, error) {
			m.Name, m.GenerateName = "", m.Name
			return maps.Create(ctx, m, metav1.CreateOptions{})
		},
		"update": func(m *corev1.ConfigMap) (*corev1.ConfigMap, error) {
			return maps.Update(ctx, m, metav1.UpdateOptions{})
		},
		"patch": func(m *corev1.ConfigMap) (*corev1.ConfigMap, error) {
			return maps.Patch(ctx, m.Name, types.MergePatchType, []byte(`{"data":{"a":"`+m.Data["a"]+`"}}`), metav1.PatchOptions{})
		},
		"apply": func(m *corev1.ConfigMap) (*corev1.ConfigMap, error) {
			return maps.Apply(ctx, m, metav1.ApplyOptions{FieldManager: "test", Force: true})
		},
	} {
		s.Must(configMap(name))
		before := s.Journal.Hub().Seq()
		for _, value := range []string{"x", "y", "x", "y"} {
			m := configMap(name)
			m.Data["a"] = value
			if got := must.Get(write(m))(t).Data["a"]; got != value {
				t.Errorf("%s returned %q, want %q", name, got, value)
			}
		}
		if n := s.Journal.Hub().Seq() - before; n != 2 {
			t.Errorf("%s made %d changes, want 2", name, n)
		}
	}
}

// A key allows one Modify per object, and a later one writes nothing. It is a conflict if it sets other values. A
// cumulative change, such as extend, always counts as a repeat and causes a warning. Each step lists the key, the
// change, the value stored afterwards, the error, and whether there is a warning.
func TestModifyWithAKey(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	s.Must(configMap("a"))
	assign := func(value string) func(*corev1.ConfigMap) error {
		return func(m *corev1.ConfigMap) error { m.Data["a"] = value; return nil }
	}
	extend := func(m *corev1.ConfigMap) error { m.Data["a"] += "+"; return nil }
	extendAndFreeze := func(m *corev1.ConfigMap) error { m.Immutable = new(true); return extend(m) }
	for i, step := range []struct {
		key    string
		change func(*corev1.ConfigMap) error
		stored string
		err    error
		warns  bool
	}{
		{"j", assign("x"), "x", nil, false},
		{"j", assign("x"), "x", nil, false},
		{"j", assign("y"), "x", sdk.ErrConflict, false},
		{"k", extend, "x+", nil, false},
		{"k", extend, "x+", nil, true},
		{"j", assign("x"), "x+", nil, false},
		{"j", assign("y"), "x+", sdk.ErrConflict, false},
		{"reverted by the server", func(m *corev1.ConfigMap) error { m.UID = ""; return nil }, "x+", nil, false},
		{"valid once", extendAndFreeze, "x++", nil, false},
		{"valid once", extendAndFreeze, "x++", nil, true},
	} {
		warned := false
		_, err := maps.Modify(sdk.WithWarnings(sdk.WithID(t.Context(), step.key), func(string) { warned = true }), "a", step.change)
		stored := must.Get(maps.Get(t.Context(), "a", metav1.GetOptions{}))(t).Data["a"]
		if !errors.Is(err, step.err) || stored != step.stored || warned != step.warns {
			t.Errorf("step %d: stored %q, error %v, warning %t; want %q, %v, %t", i, stored, err, warned, step.stored, step.err, step.warns)
		}
	}
}

// Earlier releases of the SDK send the key unchanged, as a REST client does.
func TestModifyRecognizesTheKeyOfAnEarlierRelease(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	s.Must(configMap("a"))
	extend := func(m *corev1.ConfigMap) error { m.Data["a"] += "+"; return nil }
	first := configMap("a")
	first.Data["a"] = "1+"
	put := s.Client("").CoreV1().RESTClient().Put().Namespace("default").Resource("configmaps").Name("a")
	if err := put.SetHeader("Idempotency-Key", "k").Body(first).Do(t.Context()).Error(); err != nil {
		t.Fatal(err)
	}
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	if got := must.Get(maps.Modify(sdk.WithID(t.Context(), "k"), "a", extend))(t).Data["a"]; got != "1+" {
		t.Errorf("got %q, want the first result", got)
	}
}

// A retry with the same key deletes only what the first call selected: d, but neither the new a and b, nor c, which
// matches only since then.
func TestARepeatedDeleteCollectionKeepsNewerObjects(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	deleteLeaving := func(ctx context.Context, want ...string) {
		t.Helper()
		// With the limit, each call leaves work for the next, as an interrupted call does.
		if err := maps.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{LabelSelector: "!keep", Limit: 1}); err != nil {
			t.Fatal(err)
		}
		var left []string
		for _, r := range s.Journal.Hub().List("configmaps", "default") {
			left = append(left, r.Key.Name)
		}
		if !slices.Equal(left, want) {
			t.Fatalf("%q remain, want %q", left, want)
		}
	}
	kept := configMap("c")
	kept.Labels = map[string]string{"keep": ""}
	s.Must(configMap("a"))
	s.Must(kept)
	s.Must(configMap("d"))
	cleanup := sdk.WithID(t.Context(), "cleanup")
	deleteLeaving(cleanup, "c", "d")

	s.Down()
	s.Up()
	awaitReconnect(t, maps)
	s.Must(configMap("a"))
	s.Must(configMap("b"))
	must.Get(maps.Update(t.Context(), configMap("c"), metav1.UpdateOptions{}))(t)
	setValue(t, maps, "d", "2")
	deleteLeaving(cleanup, "a", "b", "c")
	deleteLeaving(cleanup, "a", "b", "c")
	deleteLeaving(t.Context(), "b", "c")
}
