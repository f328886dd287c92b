package customresources

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"

	"k8s.io/apiextensions-apiserver/pkg/controller/openapi/builder"
	"k8s.io/apiextensions-apiserver/pkg/features"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/kube-openapi/pkg/handler"
	"k8s.io/kube-openapi/pkg/spec3"
	"k8s.io/kube-openapi/pkg/validation/spec"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Published is an established CRD, which the OpenAPI documents describe. Only V2 and V3 decode its schemas.
type Published struct{ definition }

// AllPublished returns the established CRDs, sorted by name.
func AllPublished(state *journal.State) (all []Published) {
	for _, record := range state.List(api.Definitions, "") {
		if crd, ok := definitionOf(state, record); ok && crd.established() {
			all = append(all, Published{crd})
		}
	}
	return all
}

// Name is the name of the CRD.
func (p Published) Name() string { return p.outline.Name }

// Group is the API group of the CRD.
func (p Published) Group() string { return p.outline.Spec.Group }

// Revision changes whenever the CRD's description may change. It is the same on every server.
func (p Published) Revision() string { return p.revision }

// Versions are the served versions.
func (p Published) Versions() (served []string) {
	for _, v := range p.outline.Spec.Versions {
		if v.Served {
			served = append(served, v.Name)
		}
	}
	return served
}

func builderOptions() builder.Options {
	return builder.Options{IncludeSelectableFields: utilfeature.DefaultFeatureGate.Enabled(features.CustomResourceFieldSelectors)}
}

// V2 describes all served versions in OpenAPI v2. It leaves out the definitions that CRDs share with
// the built-in kinds, such as ObjectMeta.
func (p Published) V2() (*spec.Swagger, error) {
	crd, err := p.withSchemas()
	if err != nil {
		return nil, err
	}
	options := builderOptions()
	options.V2 = true
	all := &spec.Swagger{SwaggerProps: spec.SwaggerProps{
		Paths: &spec.Paths{Paths: map[string]spec.PathItem{}}, Definitions: spec.Definitions{}, Parameters: map[string]spec.Parameter{},
	}}
	for _, version := range p.Versions() {
		one, err := builder.BuildOpenAPIV2(crd, version, options)
		if err != nil {
			return nil, fmt.Errorf("version %s: %w", version, err)
		}
		maps.Copy(all.Paths.Paths, one.Paths.Paths)
		maps.Copy(all.Definitions, handler.PruneDefaults(one.Definitions))
		maps.Copy(all.Parameters, one.Parameters)
	}
	maps.DeleteFunc(all.Definitions, func(name string, _ spec.Schema) bool {
		return strings.HasPrefix(name, "io.k8s.apimachinery.pkg.apis.meta.v1.") || strings.HasPrefix(name, "io.k8s.api.autoscaling.v1.")
	})
	return all, nil
}

// V3 returns the OpenAPI v3 document of one version of CRDs of the same group, as JSON. It leaves
// out a CRD that cannot be described or that has the kind of an earlier CRD, and calls skipped for it.
func V3(crds []Published, version string, skipped func(Published, error)) ([]byte, error) {
	var merged []*spec3.OpenAPI // empty, or the document so far
	for _, p := range crds {
		next, err := p.mergeV3(merged, version)
		if err != nil {
			skipped(p, err)
			continue
		}
		merged = []*spec3.OpenAPI{next}
	}
	if len(merged) == 0 {
		return nil, fmt.Errorf("no CustomResourceDefinition of version %s can be described", version)
	}
	return json.Marshal(merged[0])
}

func (p Published) mergeV3(others []*spec3.OpenAPI, version string) (*spec3.OpenAPI, error) {
	crd, err := p.withSchemas()
	if err != nil {
		return nil, err
	}
	document, err := builder.BuildOpenAPIV3(crd, version, builderOptions())
	if err != nil {
		return nil, err
	}
	return builder.MergeSpecsV3(append(others, document)...)
}
