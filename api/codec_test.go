package api_test

import (
	"bytes"
	"maps"
	"math/rand"
	"slices"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/apitesting/fuzzer"
	"k8s.io/apimachinery/pkg/api/resource"
	metafuzzer "k8s.io/apimachinery/pkg/apis/meta/fuzzer"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubescheme"
)

func protobufKinds() []*api.Kind {
	return slices.DeleteFunc(slices.Clone(api.Kinds()), func(k *api.Kind) bool { return k.JSON })
}

// randomObjects calls each with randomly filled objects of every protobuf kind.
func randomObjects(t *testing.T, each func(k *api.Kind, o api.Object, value []byte)) {
	filler := fuzzer.FuzzerFor(metafuzzer.Funcs, rand.NewSource(1), serializer.NewCodecFactory(kubescheme.Scheme)).MaxDepth(8)
	for _, k := range protobufKinds() {
		for range 10 {
			o := k.New()
			filler.Fill(o)
			value, err := api.Encode(o)
			if err != nil {
				t.Fatal(err)
			}
			each(k, o, value)
		}
	}
}

func TestTheEncodingMatchesKubernetes(t *testing.T) {
	theirs := protobuf.NewSerializer(kubescheme.Scheme, kubescheme.Scheme)
	randomObjects(t, func(k *api.Kind, o api.Object, value []byte) {
		o.SetResourceVersion("")
		o.GetObjectKind().SetGroupVersionKind(k.GroupVersionKind)
		if want, err := runtime.Encode(theirs, o); err != nil || !bytes.Equal(value, want) {
			t.Fatalf("%s: %v\n%q, want\n%q", k.Kind, err, value, want)
		}
		want, _, _ := theirs.Decode(value, nil, k.New())
		want.(api.Object).SetResourceVersion("7")
		for _, value := range [][]byte{value, value[:len(value)-4]} { // the fields at an envelope's end may be left out
			if got, err := api.Decode(api.KeyOf(o), value, 7); err != nil || !api.Same(got, want.(api.Object)) {
				t.Fatalf("%s: %v\n%v, want\n%v", k.Kind, err, got, want)
			}
		}
	})
}

func TestSameSeesADifferenceOfTheSameSize(t *testing.T) {
	a, b := &corev1.Pod{Spec: corev1.PodSpec{NodeName: "a"}}, &corev1.Pod{Spec: corev1.PodSpec{NodeName: "b"}}
	if api.Same(a, b) || api.Same(a, &corev1.Pod{}) {
		t.Error("Same is true for different pods")
	}
}

func TestLabelsAndSelectorsAreReadWithoutDecoding(t *testing.T) {
	read := func(p api.Pairs) map[string]string {
		all := map[string]string{}
		for key, value := range p.All() {
			all[string(key)] = string(value)
		}
		return all
	}
	randomObjects(t, func(k *api.Kind, o api.Object, value []byte) {
		if got := read(api.LabelsIn(value)); !maps.Equal(got, o.GetLabels()) {
			t.Fatalf("%s: the labels are %q, want %q", k.Kind, got, o.GetLabels())
		}
		if s, ok := o.(*corev1.Service); ok && !maps.Equal(read(api.SelectorIn(value)), s.Spec.Selector) {
			t.Fatalf("the selector is %q, want %q", read(api.SelectorIn(value)), s.Spec.Selector)
		}
		if got := read(api.LabelsIn(value[:len(value)/2])); len(got) > 0 {
			t.Fatalf("%s: half of it has the labels %q", k.Kind, got)
		}
	})
}

// This test relies on the race detector.
func TestADecodedObjectCanBeEncodedConcurrently(t *testing.T) {
	size := resource.MustParse("64Mi") // parsing does not cache this value's string
	pod := &corev1.Pod{Spec: corev1.PodSpec{Volumes: []corev1.Volume{{VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{SizeLimit: &size}}}}}}
	value, _ := api.Encode(pod)
	shared, err := api.Decode(api.KeyOf(pod), value, 1)
	if err != nil {
		t.Fatal(err)
	}
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			if again, err := api.Encode(shared); err != nil || !bytes.Equal(again, value) {
				t.Errorf("encoded again as %q, %v; want the original bytes", again, err)
			}
		})
	}
	readers.Wait()
}
