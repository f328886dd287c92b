// Package auditpolicy loads an audit.k8s.io/v1 Policy file. Kubernetes' own loader ignores
// unknown keys and reports no line numbers; this package lists every problem with its line.
package auditpolicy

import (
	"errors"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilerrors "k8s.io/apimachinery/pkg/util/errors"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/apis/audit"
	auditv1 "k8s.io/apiserver/pkg/apis/audit/v1"
	"k8s.io/apiserver/pkg/audit/policy"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/api/yamlsize"
)

const maxFileBytes = 1 << 20

// Load reads a policy file. If the file is readable but invalid, the error is [config.Problems].
func Load(file string) (*audit.Policy, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("audit policy: %w", err)
	}
	return parse(file, text)
}

func parse(file string, text []byte) (*audit.Policy, error) {
	r := &reader{file: file, lines: map[string]int{}}
	if len(text) > maxFileBytes {
		r.addProblem("", "the file exceeds the limit of %d bytes", maxFileBytes)
		return nil, r.problems
	}
	var root yaml.Node
	var whole any
	err := yaml.Unmarshal(text, &root)
	if err == nil {
		err = yamlsize.Check(text, maxFileBytes)
	}
	if err == nil {
		err = root.Decode(&whole)
	}
	switch {
	case err != nil:
		r.addProblem("", "invalid YAML: %s", strings.TrimPrefix(err.Error(), "yaml: "))
	case whole == nil:
		r.addProblem("", "the file is empty: a policy needs at least one rule")
	default:
		r.checkValue("", root.Content[0], reflect.TypeFor[auditv1.Policy]()) // a document node has one child
	}
	if len(r.problems) > 0 {
		return nil, r.problems
	}
	p, err := policy.LoadPolicyFromBytes(text)
	if err != nil {
		r.addLoaderErrors(err)
		return nil, r.problems
	}
	return p, nil
}

type reader struct {
	file     string
	lines    map[string]int // by path
	problems config.Problems
}

// line returns the line number of path or of its nearest known ancestor, or 0.
func (r *reader) line(path string) int {
	for path != "" {
		if line, ok := r.lines[path]; ok {
			return line
		}
		path = path[:max(0, strings.LastIndexAny(path, ".["))] // drop the last ".key" or "[index]"
	}
	return 0
}

func (r *reader) addProblem(path, format string, args ...any) {
	r.problems = append(r.problems, config.Problem{File: r.file, Line: r.line(path), Key: path, Text: fmt.Sprintf(format, args...)})
}

// addLoaderErrors records the errors of Kubernetes' own loader.
func (r *reader) addLoaderErrors(err error) {
	var all utilerrors.Aggregate
	if !errors.As(err, &all) {
		r.addProblem("", "%v", err)
		return
	}
	for _, one := range all.Errors() {
		if at, ok := errors.AsType[*field.Error](one); ok {
			r.addProblem(at.Field, "%s", at.ErrorBody())
		} else {
			r.addProblem("", "%v", one)
		}
	}
}

// expected holds the values that Kubernetes' decoder requires. Its errors do not name the key.
var expected = map[string]string{"apiVersion": auditv1.SchemeGroupVersion.String(), "kind": "Policy"}

// checkValue checks n against the type t into which it will be decoded.
func (r *reader) checkValue(path string, n *yaml.Node, t reflect.Type) {
	if _, ok := r.lines[path]; !ok {
		r.lines[path] = n.Line
	}
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch {
	case n.Tag == "!!null" || t == reflect.TypeFor[metav1.ObjectMeta]():
	case t.Kind() == reflect.Struct && n.Kind == yaml.MappingNode:
		r.checkMapping(path, n, t)
	case t.Kind() == reflect.Struct:
		r.addProblem(path, "must be a mapping")
	case path == "rules" && n.Kind == yaml.SequenceNode && len(n.Content) == 0:
		r.addProblem(path, "is empty: nothing would be logged")
	case t.Kind() == reflect.Slice && n.Kind == yaml.SequenceNode:
		for i, item := range n.Content {
			r.checkValue(fmt.Sprintf("%s[%d]", path, i), item, t.Elem())
		}
	case t.Kind() == reflect.Slice:
		r.addProblem(path, "must be a list")
	case t.Kind() == reflect.Bool && n.Tag != "!!bool":
		r.addProblem(path, "must be true or false")
	case t.Kind() == reflect.String && n.Tag != "!!str":
		r.addProblem(path, "must be a string")
	case expected[path] != "" && n.Value != expected[path]:
		r.addProblem(path, "%q must be %s", n.Value, expected[path])
	}
}

func (r *reader) checkMapping(path string, n *yaml.Node, t reflect.Type) {
	keys, types := fields(t)
	for i := 0; i+1 < len(n.Content); i += 2 { // keys and values alternate
		key := n.Content[i].Value
		at := strings.TrimPrefix(path+"."+key, ".")
		r.lines[at] = n.Content[i].Line
		if j := slices.Index(keys, key); j >= 0 {
			r.checkValue(at, n.Content[i+1], types[j])
		} else {
			r.addProblem(at, "unknown key: valid keys are %s", strings.Join(keys, ", "))
		}
	}
	if path != "" {
		return
	}
	for _, key := range []string{"apiVersion", "kind", "rules"} {
		if _, ok := r.lines[key]; !ok {
			r.addProblem(key, "is missing")
		}
	}
}

var jsonName = regexp.MustCompile(`^\w+`)

// fields returns the keys that a YAML mapping for the struct t may have, and their types.
func fields(t reflect.Type) (keys []string, types []reflect.Type) {
	for _, f := range reflect.VisibleFields(t) {
		key := jsonName.FindString(f.Tag.Get("json"))
		ownField := len(f.Index) == 1
		typeMetaField := t == reflect.TypeFor[auditv1.Policy]() && expected[key] != ""
		if key != "" && (ownField || typeMetaField) {
			keys = append(keys, key)
			types = append(types, f.Type)
		}
	}
	return keys, types
}
