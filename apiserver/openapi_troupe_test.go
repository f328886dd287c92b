//go:build !race

package apiserver

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apiextensions-apiserver/pkg/controller/openapi/builder"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/internal/must"
)

// withTroupeKinds adds the group troupe.sh to an OpenAPI document. It describes each kind as
// Kubernetes describes a CRD, without the operations that write.
func withTroupeKinds(t *testing.T, document []byte, v2 bool) []byte {
	var all map[string]any
	must.Succeed(t, json.Unmarshal(document, &all))
	for _, k := range troupev1.Kinds {
		var built any
		var err error
		if v2 {
			built, err = builder.BuildOpenAPIV2(crdFor(t, k), "v1", builder.Options{V2: true})
		} else {
			built, err = builder.BuildOpenAPIV3(crdFor(t, k), "v1", builder.Options{})
		}
		must.Succeed(t, err)
		data, err := json.Marshal(built)
		must.Succeed(t, err)
		var part map[string]any
		must.Succeed(t, json.Unmarshal(data, &part))
		for _, operations := range part["paths"].(map[string]any) {
			for _, method := range []string{"post", "put", "patch", "delete"} {
				delete(operations.(map[string]any), method)
			}
		}
		addMissing(all, part)
	}
	document, err := json.Marshal(all)
	must.Succeed(t, err)
	return document
}

// addMissing merges the sections of two documents. It changes no existing entry of a section.
func addMissing(to, from map[string]any) {
	for key, value := range from {
		switch {
		case to[key] == nil:
			to[key] = value
		case key == "paths", key == "definitions", key == "parameters", key == "components", key == "schemas":
			addMissing(to[key].(map[string]any), value.(map[string]any))
		}
	}
}

// crdFor returns the CRD that would define the built-in kind k.
func crdFor(t *testing.T, k troupev1.Kind) *apiextensionsv1.CustomResourceDefinition {
	field, _ := reflect.TypeOf(k.New()).Elem().FieldByName("Spec")
	schema := &apiextensionsv1.JSONSchemaProps{Type: "object", Description: k.Description, Properties: map[string]apiextensionsv1.JSONSchemaProps{
		"spec": schemaFor(t, field.Type, "The content of the "+k.Name+"."),
	}}
	scope := apiextensionsv1.ClusterScoped
	if k.Namespaced {
		scope = apiextensionsv1.NamespaceScoped
	}
	return &apiextensionsv1.CustomResourceDefinition{Spec: apiextensionsv1.CustomResourceDefinitionSpec{
		Group: troupev1.Group, Scope: scope,
		Names:    apiextensionsv1.CustomResourceDefinitionNames{Plural: k.Resource, Kind: k.Name, ListKind: k.Name + "List"},
		Versions: []apiextensionsv1.CustomResourceDefinitionVersion{{Name: "v1", Served: true, Schema: &apiextensionsv1.CustomResourceValidation{OpenAPIV3Schema: schema}}},
	}}
}

// schemaFor derives a schema from a Go type and the json and doc tags of its fields.
func schemaFor(t *testing.T, of reflect.Type, description string) apiextensionsv1.JSONSchemaProps {
	s := apiextensionsv1.JSONSchemaProps{Description: description}
	switch kind := of.Kind(); {
	case of == reflect.TypeFor[metav1.Time]():
		s.Type, s.Format = "string", "date-time"
	case of == reflect.TypeFor[[]byte]():
		s.Type, s.Format = "string", "byte"
	case kind == reflect.Pointer:
		return schemaFor(t, of.Elem(), description)
	case kind == reflect.String:
		s.Type = "string"
	case kind == reflect.Bool:
		s.Type = "boolean"
	case kind == reflect.Int32, kind == reflect.Int64:
		s.Type, s.Format = "integer", kind.String()
	case kind == reflect.Slice:
		s.Type, s.Items = "array", &apiextensionsv1.JSONSchemaPropsOrArray{Schema: new(schemaFor(t, of.Elem(), ""))}
	case kind == reflect.Map:
		s.Type, s.AdditionalProperties = "object", &apiextensionsv1.JSONSchemaPropsOrBool{Allows: true, Schema: new(schemaFor(t, of.Elem(), ""))}
	case kind == reflect.Struct:
		s.Type, s.Properties = "object", map[string]apiextensionsv1.JSONSchemaProps{}
		for f := range of.Fields() {
			name, _, optional := strings.Cut(f.Tag.Get("json"), ",omit")
			if name == "" || f.Tag.Get("doc") == "" {
				t.Fatalf("%s.%s needs a json tag and a doc tag", of, f.Name)
			}
			if s.Properties[name] = schemaFor(t, f.Type, f.Tag.Get("doc")); !optional {
				s.Required = append(s.Required, name)
			}
		}
	default:
		t.Fatalf("add the type %s to schemaFor", of)
	}
	return s
}
