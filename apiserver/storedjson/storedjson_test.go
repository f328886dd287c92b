package storedjson

import (
	"bytes"
	"math/rand"
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	kubejson "k8s.io/apimachinery/pkg/runtime/serializer/json"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/randfill"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/must"
)

const testSeq = 7

func pick[T any](c randfill.Continue, choices ...T) T { return choices[c.Intn(len(choices))] }

// newFiller returns a source of random objects, from sparse to full, that favours zero values and text with escapes.
func newFiller(seed int64) *randfill.Filler {
	document := func(c randfill.Continue) []byte {
		return []byte(pick(c, `{}`, `{"f:a":{"k:{\"b\":1}":{}}}`, `{ "a": [1, 2] }`, `{"a":"<&>"}`, "{\"\u2028\":1}", ""))
	}
	nilChance := []float64{0, 0.2, 0.5, 0.8}[seed%4]
	return randfill.New().RandSource(rand.NewSource(seed)).NilChance(nilChance).NumElements(0, 2).MaxDepth(30).Funcs(
		func(s *string, c randfill.Continue) {
			*s = pick(c, "", "plain,", c.String(0), "a\n\u2028", string([]byte{'a', byte(c.Intn(256)), 'z'}))
		},
		func(n *int32, c randfill.Continue) { *n = pick(c, 0, int32(c.Uint32())) },
		func(n *int64, c randfill.Continue) { *n = pick(c, 0, int64(c.Uint64())) },
		func(t *metav1.Time, c randfill.Continue) {
			*t = pick(c, metav1.Time{}, metav1.Unix(0, 0), metav1.Unix(c.Int63n(1<<33), 5))
		},
		func(q *resource.Quantity, c randfill.Continue) {
			*q = resource.MustParse(pick(c, "0", "0.5", "1024Mi", "1e3"))
		},
		func(v *intstr.IntOrString, c randfill.Continue) { *v = intstr.Parse(pick(c, "0", "80", "", "25%")) },
		func(f *metav1.FieldsV1, c randfill.Continue) { f.SetRawBytes(document(c)) },
		func(r *runtime.RawExtension, c randfill.Continue) { r.Raw = append([]byte(nil), document(c)...) },
		func(j *apiextensionsv1.JSON, c randfill.Continue) { j.Raw = document(c) },
		func(s *apiextensionsv1.JSONSchemaProps, c randfill.Continue) {
			if c.Intn(12) == 0 { // rarely, so that the recursion ends
				c.FillNoCustom(s)
			}
		},
	)
}

// compare checks AppendItem against Kubernetes' encoder, and reports whether it worked without the fallback.
func compare(t *testing.T, kind *api.Kind, value []byte) (transcoded bool) {
	t.Helper()
	key := kind.Key("", "o")
	o := must.Get(api.Decode(key, value, testSeq))(t)
	o.GetObjectKind().SetGroupVersionKind(schema.GroupVersionKind{})
	want := must.Get(runtime.Encode(kubejson.NewSerializerWithOptions(nil, nil, nil, kubejson.SerializerOptions{}), o))(t)
	want = append([]byte("["), bytes.TrimSpace(want)...)
	e := NewEncoder(kind)
	_, transcoded = e.transcode(nil, value, testSeq)
	got := must.Get(e.AppendItem([]byte("["), key, value, testSeq))(t)
	if !bytes.Equal(got, want) {
		same := 0
		for same < min(len(got), len(want)) && got[same] == want[same] {
			same++
		}
		from := max(0, same-100)
		t.Fatalf("the JSON differs at byte %d:\n got %.300s\nwant %.300s", same, got[from:], want[from:])
	}
	return transcoded
}

func TestRandomObjectsOfEveryKindMatchKubernetesEncoding(t *testing.T) {
	const seeds = 60
	// Some values of these kinds need the fallback, such as nil or a list in a map.
	needFallback := []string{"ConfigMap", "Secret", "CertificateSigningRequest", "CustomResourceDefinition"}
	for _, kind := range api.Kinds() {
		if kind.JSON {
			continue
		}
		t.Run(kind.Kind, func(t *testing.T) {
			transcoded := 0
			for seed := range int64(seeds) {
				o := kind.New()
				newFiller(seed).Fill(o)
				if compare(t, kind, must.Get(api.Encode(o))(t)) {
					transcoded++
				}
			}
			want := seeds
			if slices.Contains(needFallback, kind.Kind) {
				want = seeds / 3
			}
			if transcoded < want {
				t.Errorf("%d of %d objects needed no fallback, want at least %d", transcoded, seeds, want)
			}
		})
	}
}

func delimited(number protowire.Number, parts ...[]byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), slices.Concat(parts...))
}

// Other versions of Kubernetes store more or fewer fields than this one.
func TestUnusualMessagesMatchKubernetesEncoding(t *testing.T) {
	metadata := delimited(1, delimited(6)) // only the empty resourceVersion
	entry := func(key string) []byte { return delimited(2, delimited(entryKey, []byte(key)), delimited(entryValue)) }
	for _, c := range []struct {
		name, resource string
		fields         [][]byte
		transcoded     bool
	}{
		{"missing fields have their zero values", "events", [][]byte{metadata}, true},
		{"an unknown field", "pods", [][]byte{metadata, delimited(999)}, false},
		{"a message in two parts", "pods", [][]byte{metadata, delimited(1, delimited(1, []byte("o")))}, false},
		{"unsorted fields", "configmaps", [][]byte{entry("a"), metadata, entry("b")}, false},
		{"unsorted keys", "configmaps", [][]byte{metadata, entry("b"), entry("a")}, false},
		{"a repeated key", "configmaps", [][]byte{metadata, entry(""), entry("")}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			kind := api.KindFor(c.resource)
			before, _, after, err := api.OpenEnvelope(must.Get(api.Encode(kind.New()))(t))
			must.Succeed(t, err)
			value := slices.Concat([]byte(api.Magic), before, protowire.AppendBytes(nil, slices.Concat(c.fields...)), after)
			if got := compare(t, kind, value); got != c.transcoded {
				t.Errorf("transcoded is %t, want %t", got, c.transcoded)
			}
		})
	}
}

func TestInvalidManagedFieldsAreAnError(t *testing.T) {
	m := &corev1.ConfigMap{}
	m.ManagedFields = []metav1.ManagedFieldsEntry{{FieldsV1: metav1.NewFieldsV1(`{}},{`)}}
	value := must.Get(api.Encode(m))(t)
	if got, err := NewEncoder(api.KindOf(m)).AppendItem(nil, api.KeyOf(m), value, testSeq); err == nil {
		t.Errorf("got %s, want an error", got)
	}
}
