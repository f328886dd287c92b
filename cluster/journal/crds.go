package journal

import (
	"maps"
	"slices"
	"weak"

	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"

	"github.com/troupe-sh/troupe/api"
)

// decodedCRD is what the record of a CustomResourceDefinition keeps of its decoded value.
// Decoded schemas are many times the size of their stored bytes, and few readers need them.
type decodedCRD struct {
	outline *apiextensionsv1.CustomResourceDefinition              // without schemas; always kept
	whole   weak.Pointer[apiextensionsv1.CustomResourceDefinition] // shared while a reader holds it
}

// wholeCRD is [Record.Object] for a CustomResourceDefinition. The record does not keep the result alive.
func (r *Record) wholeCRD() (api.Object, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if crd, ok := r.remnant.(*decodedCRD); ok {
		if whole := crd.whole.Value(); whole != nil {
			return whole, nil
		}
	}
	o, err := r.decode(r.Key, r.Value, r.Seq)
	if whole, ok := o.(*apiextensionsv1.CustomResourceDefinition); ok && err == nil {
		r.remnant = &decodedCRD{outline: Outline(whole), whole: weak.Make(whole)}
	}
	return o, err
}

// Outline returns the [Outline] of the record's CustomResourceDefinition, which is decoded once
// and shared by all readers. It returns nil if the record holds no readable CRD.
func (r *Record) Outline() *apiextensionsv1.CustomResourceDefinition {
	if r.Key.Resource != api.Definitions {
		return nil
	}
	if outline := r.cachedOutline(); outline != nil {
		return outline
	}
	if _, err := r.wholeCRD(); err != nil { // caches the outline
		return nil
	}
	return r.cachedOutline()
}

func (r *Record) cachedOutline() *apiextensionsv1.CustomResourceDefinition {
	r.mu.Lock()
	defer r.mu.Unlock()
	crd, ok := r.remnant.(*decodedCRD)
	if !ok {
		return nil
	}
	return crd.outline
}

// Outline returns crd without its large parts: the schemas, and the copy of the manifest that
// kubectl keeps in an annotation. The result shares everything else with crd.
func Outline(crd *apiextensionsv1.CustomResourceDefinition) *apiextensionsv1.CustomResourceDefinition {
	outline := *crd
	outline.Annotations = maps.Clone(crd.Annotations)
	delete(outline.Annotations, corev1.LastAppliedConfigAnnotation)
	outline.Spec.Versions = slices.Clone(crd.Spec.Versions)
	for i := range outline.Spec.Versions {
		outline.Spec.Versions[i].Schema = nil
	}
	return &outline
}
