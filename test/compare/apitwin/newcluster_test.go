//go:build integration && long

package apitwin

import (
	"fmt"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// newObjects holds each server's objects before the suite creates any, by path.
var newObjects map[*server]map[string]object

func listNewObjects(t lab.TB) map[*server]map[string]object {
	all := map[*server]map[string]object{troupe: {}, kubernetes: {}}
	for _, r := range kubernetes.discover(t) {
		if !slices.Contains(r.Verbs, "list") {
			continue
		}
		for s, objects := range all {
			items, _ := must.Get(s.call(http.MethodGet, r.root()+"/"+r.Name, nil))(t)["items"].([]any)
			for _, item := range items {
				o := merge(item.(object), object{"apiVersion": r.groupVersion.String(), "kind": r.Kind})
				prefix := r.root()
				if r.Namespaced {
					prefix += "/namespaces/" + text(o, "metadata", "namespace")
				}
				objects[prefix+"/"+r.Name+"/"+text(o, "metadata", "name")] = o
			}
		}
	}
	return all
}

// Troupe may have further objects, such as its Node and its StorageClass.
func TestANewClusterHasKubernetesObjects(t *testing.T) {
	report := newReport(t)
	observe := func(o object) object {
		if o == nil {
			return object{"object": missing}
		}
		masked := mask(o).(object)
		remove(masked, []string{"metadata", "managedFields"})
		if masked["aggregationRule"] != nil {
			masked["rules"] = asSet(masked["rules"])
		}
		return object{"object": masked}
	}
	for _, path := range slices.Sorted(maps.Keys(newObjects[kubernetes])) {
		report.compare("new "+path, observe(newObjects[troupe][path]), observe(newObjects[kubernetes][path]))
	}
}

// Generated clients refuse a whole list if one object lacks a required field.
func TestANewClustersObjectsMatchTheSchemas(t *testing.T) {
	report := newReport(t)
	definitions := map[string]*definition{}
	for _, d := range document.Definitions {
		for _, k := range d.Kinds {
			definitions[strings.TrimPrefix(k.Group+"/"+k.Version+" "+k.Kind, "/")] = d
		}
	}
	for _, path := range slices.Sorted(maps.Keys(newObjects[troupe])) {
		o := newObjects[troupe][path]
		faults := object{}
		definitions[text(o, "apiVersion")+" "+text(o, "kind")].check("", o, faults)
		report.compare("schema "+path, object{"faults": faults}, object{"faults": object{}})
	}
}

// definition is a schema of the OpenAPI document.
type definition struct {
	Type                 string
	Ref                  string `json:"$ref"`
	Format               string
	Required             []string
	Enum                 []any
	Properties           map[string]*definition
	Items                *definition
	AdditionalProperties *definition
	Kinds                []struct{ Group, Version, Kind string } `json:"x-kubernetes-group-version-kind"`
}

// check adds the fields of value that break the schema to faults.
func (d *definition) check(field string, value any, faults object) {
	if d.Ref != "" {
		d = document.Definitions[path.Base(d.Ref)]
	}
	valid := true
	switch value := value.(type) {
	case object:
		valid = d.Type == "object"
		for _, name := range d.Required {
			if value[name] == nil {
				faults[field+"."+name] = "is required"
			}
		}
		for name, inner := range value {
			if d.Properties[name] != nil {
				d.Properties[name].check(field+"."+name, inner, faults)
			} else if d.AdditionalProperties != nil {
				d.AdditionalProperties.check(field+"."+name, inner, faults)
			}
		}
	case []any:
		valid = d.Type == "array"
		for i := 0; valid && i < len(value); i++ {
			valid = value[i] != nil
			d.Items.check(fmt.Sprint(field, ".", i), value[i], faults)
		}
	case string:
		valid = d.Type == "string" && (d.Enum == nil || slices.Contains(d.Enum, any(value)))
	case bool:
		valid = d.Type == "boolean"
	case int64:
		valid = d.Type == "integer" || d.Type == "number" || d.Format == "int-or-string"
	case float64:
		valid = d.Type == "number"
	}
	if !valid {
		faults[field] = fmt.Sprintf("%v is not a valid %s", value, d.Type)
	}
}
