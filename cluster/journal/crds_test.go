package journal

import (
	"runtime"
	"testing"
	"weak"

	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"

	"github.com/troupe-sh/troupe/api"
)

// Decoded schemas are large. A record therefore keeps only the outline, which is the CRD without its schemas and
// last-applied annotation, and shares the whole CRD only while a reader holds it. numberedCRD(0), from kinds_test.go,
// defines the kind Thing0. Object and Peek both return the whole CRD.
func TestRecordKeepsOnlyTheOutlineOfACRD(t *testing.T) {
	crd := numberedCRD(0).(*apiextensionsv1.CustomResourceDefinition)
	crd.Annotations = map[string]string{corev1.LastAppliedConfigAnnotation: "{}", "kept": "yes"}
	crd.Spec.Versions[0].Schema = &apiextensionsv1.CustomResourceValidation{OpenAPIV3Schema: &apiextensionsv1.JSONSchemaProps{Type: "object"}}
	value, err := api.Encode(crd)
	if err != nil {
		t.Fatal(err)
	}
	decodes := 0
	r := &Record{Key: api.KeyOf(crd), Seq: 1, Value: value, decode: func(key api.Key, value []byte, seq uint64) (api.Object, error) {
		decodes++
		return api.Decode(key, value, seq)
	}}
	schema := func() weak.Pointer[apiextensionsv1.JSONSchemaProps] {
		o, err := r.Object()
		if err != nil {
			t.Fatal(err)
		}
		if again, _ := r.Peek(); again != o {
			t.Error("two concurrent readers got different objects")
		}
		whole := o.(*apiextensionsv1.CustomResourceDefinition)
		if whole.Spec.Versions[0].Schema == nil || len(whole.Annotations) != 2 {
			t.Fatalf("Object is incomplete: %v", whole)
		}
		return weak.Make(whole.Spec.Versions[0].Schema.OpenAPIV3Schema)
	}
	first := schema()
	runtime.GC()
	if first.Value() != nil {
		t.Error("the record keeps the decoded schema alive")
	}
	outline := r.Outline()
	if outline.Spec.Versions[0].Schema != nil || len(outline.Annotations) != 1 || outline.Spec.Names.Kind != "Thing0" || decodes != 1 {
		t.Errorf("after %d decodes the outline is %v, want one decode, no schema and one annotation", decodes, outline)
	}
	schema()
	if damaged := (&Record{Key: r.Key, Value: []byte("x"), decode: api.Decode}); damaged.Outline() != nil {
		t.Error("a damaged record has an outline")
	}
}
