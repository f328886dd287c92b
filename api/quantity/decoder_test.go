package quantity_test

import (
	"errors"
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/api/quantity"
)

// countingSerializer counts how often a body is parsed.
type countingSerializer struct {
	runtime.Serializer
	calls int
}

func (s *countingSerializer) Decode(data []byte, defaults *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	s.calls++
	return s.Serializer.Decode(data, defaults, into)
}

func jsonFormat() runtime.SerializerInfo {
	format, _ := runtime.SerializerInfoForMediaType(serializer.NewCodecFactory(kubescheme.Scheme).SupportedMediaTypes(), runtime.ContentTypeJSON)
	return format
}

func TestOrdinaryJSONIsDecodedOnce(t *testing.T) {
	for _, s := range []runtime.Serializer{jsonFormat().Serializer, jsonFormat().StrictSerializer} {
		for _, body := range []string{
			`{"kind": "Secret", "apiVersion": "v1", "data": {"a": "1e12345A"}}`,
			`{"kind": "Pod", "apiVersion": "v1", "metadata": {"uid": "12e45678-0"}, "spec": {"overhead": {"cpu": "1"}}}`,
		} {
			counter := &countingSerializer{Serializer: s}
			_, _, err := quantity.Decoder(counter, kubescheme.Scheme).Decode([]byte(body), nil, nil)
			if err != nil || counter.calls != 1 {
				t.Errorf("%s was decoded %d times, want once: %v", body, counter.calls, err)
			}
		}
	}
}

func TestJSONIsCheckedAsTheTypeThatItIsDecodedInto(t *testing.T) {
	type unregistered struct{ corev1.Pod }
	d := quantity.Decoder(jsonFormat().Serializer, kubescheme.Scheme)
	for kind, into := range map[string]runtime.Object{"Pod": &corev1.ConfigMap{}, "ConfigMap": &unregistered{}, "": &corev1.Pod{}} {
		for _, number := range []string{`1e-9999`, `"1e-9999"`, `"1e-99999 "`, `"1\u0065-9999"`} {
			body := `{"kind": "` + kind + `", "apiVersion": "v1", "spec": {"overhead": {"cpu": ` + number + `}}}`
			if _, _, err := d.Decode([]byte(body), nil, into); !errors.Is(err, quantity.ErrEndless) {
				t.Errorf("%s into %T: got %v, want ErrEndless", body, into, err)
			}
		}
	}
}

// The result of a JSON patch is decoded without a default kind.
func TestAnIncompleteKindIsChecked(t *testing.T) {
	d := quantity.Decoder(jsonFormat().Serializer, kubescheme.Scheme)
	for body, into := range map[string]runtime.Object{
		`{"kind": "Pod", "spec": {"overhead": {"cpu": "1e-9999"}}}`:      &corev1.ConfigMap{},
		`{"kind": "Pod", "Spec": {"Overhead": {"cpu": "1e-9999"}}}`:      &core.ConfigMap{},
		`{"apiVersion": "v1", "spec": {"overhead": {"cpu": "1e-9999"}}}`: &core.Pod{},
	} {
		if _, _, err := d.Decode([]byte(body), nil, into); !errors.Is(err, quantity.ErrEndless) {
			t.Errorf("%s into %T: got %v, want ErrEndless", body, into, err)
		}
	}
}

func TestATypeWithoutQuantitiesIsNotParsed(t *testing.T) {
	patch := []byte("data: {a: '" + unsafeNumber + "'}")
	allocations := testing.AllocsPerRun(10, func() {
		if err := quantity.JSON(reflect.TypeFor[*corev1.ConfigMap](), patch); err != nil {
			t.Error(err)
		}
	})
	if allocations != 0 {
		t.Errorf("the check made %v allocations, want none", allocations)
	}
}
