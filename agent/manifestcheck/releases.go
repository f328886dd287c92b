package manifestcheck

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"path"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/yaml"
)

// This file finds the charts that Flux's HelmReleases and Argo CD's Applications install, and their values.

var (
	helmReleaseKind = schema.GroupKind{Group: "helm.toolkit.fluxcd.io", Kind: "HelmRelease"}
	applicationKind = schema.GroupKind{Group: "argoproj.io", Kind: "Application"}
)

type fields = map[string]any

// chart is a Helm chart with the values that the input has.
type chart struct {
	name   string
	values fields
	unread []string // the sources of further values, which are not in the input
}

// chartsOf returns the charts that o installs. input has the objects that o can refer to.
func chartsOf(o *object, input []*object) (all []chart) {
	switch spec, _ := o.Object["spec"].(fields); o.kind() {
	case helmReleaseKind:
		return []chart{fluxChart(o, spec, input)}
	case applicationKind:
		sources := objectsAt(spec, "sources")
		if source, ok := spec["source"].(fields); ok && len(sources) == 0 {
			sources = []fields{source}
		}
		for _, source := range sources {
			all = append(all, argoChart(source))
		}
	}
	return all
}

func fluxChart(release *object, spec fields, input []*object) chart {
	name := stringAt(spec, "chart.spec.chart")
	if path.Base(name) == "chart" { // a directory in the add-on's Git repository
		name = stringAt(spec, "chart.spec.sourceRef.name")
	}
	if ref, ok := spec["chartRef"].(fields); ok {
		name = stringAt(ref, "name") // usually that of the chart
		if source := referent(release, ref, input); source != nil {
			name = cmp.Or(stringAt(source.Object, "spec.url"), stringAt(source.Object, "spec.chart"), name) // an OCIRepository or a HelmChart
		}
	}
	c := chart{name: path.Base(name), values: fields{}}
	overrides := fields{} // Flux applies a targetPath even after the inline values
	for _, ref := range objectsAt(spec, "valuesFrom") {
		text, found := dataOf(referent(release, ref, input), cmp.Or(stringAt(ref, "valuesKey"), "values.yaml"))
		source := fmt.Sprintf("the %s %s", stringAt(ref, "kind"), stringAt(ref, "name"))
		switch target := stringAt(ref, "targetPath"); {
		case target == "" && found:
			c.mergeYAML(text, source)
		case found:
			merge(overrides, valueAt(target, text))
		default:
			c.unread = append(c.unread, source)
		}
	}
	inline, _ := spec["values"].(fields)
	merge(c.values, inline)
	merge(c.values, overrides)
	return c
}

func argoChart(source fields) chart {
	// Without a chart's name, the repository is the add-on's own, or its collection of charts. The path in any other
	// repository does not count, because the user's values can be there.
	name := cmp.Or(stringAt(source, "chart"), strings.TrimSuffix(stringAt(source, "repoURL"), ".git"))
	if path.Base(name) == "charts" {
		name = stringAt(source, "path")
	}
	c := chart{name: path.Base(name), values: fields{}}
	helm, _ := source["helm"].(fields)
	c.unread = stringsAt(helm, "valueFiles")
	if values, ok := helm["valuesObject"].(fields); ok { // Argo CD then ignores the field values
		merge(c.values, values)
	} else {
		c.mergeYAML(stringAt(helm, "values"), "the field helm.values")
	}
	for _, parameter := range objectsAt(helm, "parameters") {
		merge(c.values, valueAt(stringAt(parameter, "name"), parameter["value"]))
	}
	return c
}

func (c *chart) mergeYAML(text, source string) {
	var values fields
	if yaml.Unmarshal([]byte(text), &values) != nil {
		c.unread = append(c.unread, source)
		return
	}
	merge(c.values, values)
}

// referent returns the object of the input that a reference in from names, or nil. A repository leaves most namespaces
// to kustomize, and can describe several clusters, so an object in the same directory is preferred.
func referent(from *object, ref fields, input []*object) *object {
	namespace := cmp.Or(stringAt(ref, "namespace"), from.GetNamespace())
	kind, name := stringAt(ref, "kind"), stringAt(ref, "name")
	var found *object
	for _, o := range input {
		if o.item.Kind != kind || o.item.Name != name {
			continue
		}
		if namespace != "" && !slices.Contains([]string{"", namespace}, o.GetNamespace()) {
			continue
		}
		if path.Dir(o.item.Source) == path.Dir(from.item.Source) {
			return o
		}
		found = cmp.Or(found, o)
	}
	return found
}

// dataOf returns a key of a ConfigMap or Secret, which may be nil.
func dataOf(o *object, key string) (text string, found bool) {
	if o == nil {
		return "", false
	}
	if text, found, _ = unstructured.NestedString(o.Object, "stringData", key); found {
		return text, true
	}
	text, found, _ = unstructured.NestedString(o.Object, "data", key)
	if found && o.item.Kind == "Secret" {
		decoded, err := base64.StdEncoding.DecodeString(text)
		return string(decoded), err == nil
	}
	return text, found
}

// merge adds the values of from to those of into, as Helm does. into shares no map with from afterwards.
func merge(into, from fields) {
	for key, value := range from {
		if nested, ok := value.(fields); ok {
			target, ok := into[key].(fields)
			if !ok {
				target = fields{}
			}
			merge(target, nested)
			value = target
		}
		into[key] = value
	}
}

// valueAt returns the values that Helm's "--set path=value" stands for.
func valueAt(path string, value any) fields {
	key, rest, nested := strings.Cut(path, ".")
	if nested {
		value = valueAt(rest, value)
	}
	return fields{key: value}
}

func stringAt(f fields, path string) string {
	text, _, _ := unstructured.NestedString(f, strings.Split(path, ".")...)
	return text
}

// objectsAt returns the items of the list at path that are objects.
func objectsAt(f fields, path string) (all []fields) {
	value, _, _ := unstructured.NestedFieldNoCopy(f, strings.Split(path, ".")...)
	items, _ := value.([]any)
	for _, item := range items {
		if object, ok := item.(fields); ok {
			all = append(all, object)
		}
	}
	return all
}

// stringsAt returns the list of strings at path, or nil.
func stringsAt(f fields, path string) []string {
	all, _, _ := unstructured.NestedStringSlice(f, strings.Split(path, ".")...)
	return all
}
