package config

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"strconv"
	"strings"
)

// Schema returns the JSON schema of the configuration file, for editors and linters.
// "troupe config check" also validates the constraints that a schema cannot express.
func Schema() []byte {
	s := objectSchema(reflect.TypeFor[Config]())
	s["$schema"] = "https://json-schema.org/draft/2020-12/schema"
	s["title"] = "Configuration of a Troupe agent"
	b, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		panic(fmt.Errorf("schema of the configuration: %w", err))
	}
	return append(b, '\n')
}

func objectSchema(t reflect.Type) map[string]any {
	properties := map[string]any{}
	for _, f := range reflect.VisibleFields(t) {
		properties[keyName(f)] = propertySchema(f)
	}
	return map[string]any{"type": "object", "additionalProperties": false, "properties": properties}
}

// patterns approximates formats with JSON schema constraints.
var patterns = map[string]map[string]any{
	"name":                 {"pattern": `^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$`, "maxLength": 253},
	"path":                 {"minLength": 1},
	"socket":               {"minLength": 1, "maxLength": maxSocketPath},
	"containerd-namespace": {"pattern": containerdNamespace.String(), "maxLength": 76, "not": map[string]any{"enum": []string{"default", "k8s.io", "moby"}}},
	"cgroup":               {"minLength": 1},
	"pod-cidr":             {"pattern": `^[0-9]+\.[0-9]+\.[0-9]+\.[0-9]+/([0-9]|1[0-9]|2[0-4])(, *[0-9A-Fa-f:]+/[0-9]+)?$`},
	"service-cidr":         {"pattern": `^[0-9]+\.[0-9]+\.[0-9]+\.[0-9]+/(1[2-9]|2[0-8])(, *[0-9A-Fa-f:]+/[0-9]+)?$`},
}

func propertySchema(f reflect.StructField) map[string]any {
	tag := f.Tag
	doc := tag.Get("doc") + ". "
	if tag.Get("reload") != "" {
		doc += "Reloaded on SIGHUP."
	} else {
		doc += "Needs a restart."
	}
	p := map[string]any{"type": "string", "description": doc}
	switch {
	case isObject(f.Type):
		p = objectSchema(f.Type)
		p["description"] = tag.Get("doc") + "."
	case f.Type == durationType:
		p["pattern"] = `^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$`
		p["description"] = fmt.Sprintf("%s From %s to %s.", doc, tag.Get("min"), tag.Get("max"))
	case f.Type.Kind() == reflect.Int:
		p["type"] = "integer"
		p["minimum"], p["maximum"] = bounds(tag, strconv.Atoi)
	case isBool(f.Type):
		p["type"] = "boolean"
	default:
		maps.Copy(p, patterns[tag.Get("format")])
	}
	if values := strings.Fields(tag.Get("enum")); len(values) > 0 {
		p["enum"] = values
	}
	if d := tag.Get("default"); d != "" {
		if n, err := strconv.Atoi(d); err == nil && p["type"] == "integer" {
			p["default"] = n
		} else if enabled, err := strconv.ParseBool(d); err == nil && p["type"] == "boolean" {
			p["default"] = enabled
		} else {
			p["default"] = d
		}
	}
	return p
}
