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

// largest is how long a file may be.
const largest = 1 << 20

// Load reads a file. The error is [config.Problems] if it can be read.
func Load(file string) (*audit.Policy, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("audit policy: %w", err)
	}
	return parse(file, text)
}

func parse(file string, text []byte) (*audit.Policy, error) {
	r := &reader{file: file, lines: map[string]int{}}
	if len(text) > largest {
		r.wrong("", "the file exceeds the limit of %d bytes", largest)
		return nil, r.problems
	}
	var root yaml.Node
	var whole any
	err := yaml.Unmarshal(text, &root)
	if err == nil {
		err = yamlsize.Check(text, largest)
	}
	if err == nil {
		err = root.Decode(&whole)
	}
	switch {
	case err != nil:
		r.wrong("", "invalid YAML: %s", strings.TrimPrefix(err.Error(), "yaml: "))
	case whole == nil:
		r.wrong("", "the file is empty: a policy needs at least one rule")
	default:
		r.value("", root.Content[0], reflect.TypeFor[auditv1.Policy]())
	}
	if len(r.problems) > 0 {
		return nil, r.problems
	}
	p, err := policy.LoadPolicyFromBytes(text)
	if err != nil {
		r.refused(err)
		return nil, r.problems
	}
	return p, nil
}

type reader struct {
	file     string
	lines    map[string]int // by path
	problems config.Problems
}

// line is that of the path, or of what it is in.
func (r *reader) line(path string) int {
	for path != "" {
		if line, ok := r.lines[path]; ok {
			return line
		}
		path = path[:max(0, strings.LastIndexAny(path, ".["))]
	}
	return 0
}

func (r *reader) wrong(path, format string, args ...any) {
	r.problems = append(r.problems, config.Problem{File: r.file, Line: r.line(path), Key: path, Text: fmt.Sprintf(format, args...)})
}

// refused are Kubernetes' own objections.
func (r *reader) refused(err error) {
	var all utilerrors.Aggregate
	if !errors.As(err, &all) {
		r.wrong("", "%v", err)
		return
	}
	for _, one := range all.Errors() {
		if at, ok := errors.AsType[*field.Error](one); ok {
			r.wrong(at.Field, "%s", at.ErrorBody())
		} else {
			r.wrong("", "%v", one)
		}
	}
}

// expected are the values that Kubernetes' decoder asks for without naming the key.
var expected = map[string]string{"apiVersion": auditv1.SchemeGroupVersion.String(), "kind": "Policy"}

// value compares what is there with the type that it is to be read into.
func (r *reader) value(path string, n *yaml.Node, t reflect.Type) {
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
		r.object(path, n, t)
	case t.Kind() == reflect.Struct:
		r.wrong(path, "must be a mapping")
	case path == "rules" && n.Kind == yaml.SequenceNode && len(n.Content) == 0:
		r.wrong(path, "is empty: nothing would be logged")
	case t.Kind() == reflect.Slice && n.Kind == yaml.SequenceNode:
		for i, item := range n.Content {
			r.value(fmt.Sprintf("%s[%d]", path, i), item, t.Elem())
		}
	case t.Kind() == reflect.Slice:
		r.wrong(path, "must be a list")
	case t.Kind() == reflect.Bool && n.Tag != "!!bool":
		r.wrong(path, "must be true or false")
	case t.Kind() == reflect.String && n.Tag != "!!str":
		r.wrong(path, "must be a string")
	case expected[path] != "" && n.Value != expected[path]:
		r.wrong(path, "%q must be %s", n.Value, expected[path])
	}
}

func (r *reader) object(path string, n *yaml.Node, t reflect.Type) {
	keys, types := fields(t)
	for i := 0; i+1 < len(n.Content); i += 2 {
		key := n.Content[i].Value
		at := strings.TrimPrefix(path+"."+key, ".")
		r.lines[at] = n.Content[i].Line
		if j := slices.Index(keys, key); j >= 0 {
			r.value(at, n.Content[i+1], types[j])
		} else {
			r.wrong(at, "unknown key: valid keys are %s", strings.Join(keys, ", "))
		}
	}
	if path != "" {
		return
	}
	for _, key := range []string{"apiVersion", "kind", "rules"} {
		if _, ok := r.lines[key]; !ok {
			r.wrong(key, "is missing")
		}
	}
}

var keyed = regexp.MustCompile(`^\w+`)

func fields(t reflect.Type) (keys []string, types []reflect.Type) {
	for _, f := range reflect.VisibleFields(t) {
		if key := keyed.FindString(f.Tag.Get("json")); key != "" && (len(f.Index) == 1 || t == reflect.TypeFor[auditv1.Policy]() && expected[key] != "") {
			keys, types = append(keys, key), append(types, f.Type)
		}
	}
	return keys, types
}
