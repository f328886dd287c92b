package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/troupe-sh/troupe/internal/shorten"
	"github.com/troupe-sh/troupe/internal/spelling"
)

// Problem is one error in a configuration file.
type Problem struct {
	File string
	Line int    // 0 if the problem concerns the whole file
	Key  string // empty if the problem concerns no single key
	Text string
}

func (p Problem) String() string {
	var b strings.Builder
	b.WriteString(p.File)
	if p.Line > 0 {
		fmt.Fprintf(&b, ":%d", p.Line)
	}
	b.WriteString(": ")
	if p.Key != "" {
		b.WriteString(p.Key + ": ")
	}
	b.WriteString(p.Text)
	return b.String()
}

// Problems are all errors of a file, sorted by line.
type Problems []Problem

func (p Problems) Error() string {
	lines := make([]string, len(p))
	for i, problem := range p {
		lines[i] = problem.String()
	}
	return strings.Join(lines, "\n")
}

// Parse overwrites the keys of c that text sets. If text is invalid, Parse returns [Problems]
// and leaves c unchanged.
func Parse(c *Config, file string, text []byte) error { return parse(file, text).applyTo(c) }

const maxFileSize = 1 << 20

type parser struct {
	file     string
	values   map[string]string // by key
	lines    map[string]int
	problems Problems
}

func parse(file string, text []byte) *parser {
	p := &parser{file: file, values: map[string]string{}, lines: map[string]int{}}
	p.parseDocument(text)
	slices.SortStableFunc(p.problems, func(a, b Problem) int { return cmp.Compare(a.Line, b.Line) })
	return p
}

func (p *parser) applyTo(c *Config) error {
	if len(p.problems) > 0 {
		return p.problems
	}
	for _, k := range keys(c) {
		if text, ok := p.values[k.path]; ok {
			if err := k.set(text); err != nil {
				return err // unreachable: parse has validated the value
			}
		}
	}
	return nil
}

// flagPattern matches a flag in an error message.
var flagPattern = regexp.MustCompile(`--[a-z][-a-z]*`)

// crossKeyProblem converts an error of [Config.Complete], replacing its flags with keys.
func (p *parser) crossKeyProblem(err error) Problems {
	paths := map[string]string{}
	for _, k := range keys(Default()) {
		if k.flag() != "" {
			paths["--"+k.flag()] = k.path
		}
	}
	problem := Problem{File: p.file}
	problem.Text = flagPattern.ReplaceAllStringFunc(err.Error(), func(flag string) string {
		path, ok := paths[flag]
		if !ok {
			return flag
		}
		problem.Line = cmp.Or(problem.Line, p.lines[path])
		return path
	})
	return Problems{problem}
}

func (p *parser) report(line int, key, format string, args ...any) {
	p.problems = append(p.problems, Problem{p.file, line, key, fmt.Sprintf(format, args...)})
}

// syntaxError matches the YAML library's error messages.
var syntaxError = regexp.MustCompile(`^yaml: (?:line (\d+): )?(.*)$`)

func (p *parser) parseDocument(text []byte) {
	if len(text) > maxFileSize {
		p.report(0, "", "the file exceeds the limit of %d bytes", maxFileSize)
		return
	}
	d := yaml.NewDecoder(bytes.NewReader(text))
	var root, second yaml.Node
	err := d.Decode(&root)
	if err == nil {
		var scratch Config // receives the values only to validate them
		rootKey := key{field: reflect.StructField{Type: reflect.TypeFor[Config]()}, value: reflect.ValueOf(&scratch).Elem()}
		p.parseValue(root.Content[0], rootKey) // a YAML document node has exactly one child
		err = d.Decode(&second)
		if err == nil {
			p.report(second.Line, "", "found a second YAML document: the file must contain only one")
			return
		}
	}
	if errors.Is(err, io.EOF) {
		return // no second document, or an empty file: both are valid
	}
	line, message := 0, err.Error()
	if m := syntaxError.FindStringSubmatch(message); m != nil {
		line, _ = strconv.Atoi(m[1]) // 0 if the message has no line
		message = m[2]
	}
	if line == 0 && strings.Contains(message, "end of stream") {
		line = 1 + bytes.Count(text, []byte("\n"))
	}
	p.report(line, "", "invalid YAML: %s", strings.Join(strings.Fields(message), " "))
}

func (p *parser) parseValue(n *yaml.Node, k key) {
	line := n.Line
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if n.Kind == yaml.ScalarNode && n.Tag == "!!null" {
		return // a key without a value is ignored
	}
	if isObject(k.field.Type) {
		p.parseObject(n, line, k)
		return
	}
	want, tag := "a string", "!!str"
	switch {
	case k.field.Type == durationType:
		want = "a duration, such as 10s"
	case k.field.Type.Kind() == reflect.Int:
		want, tag = "an integer", "!!int"
	case isBool(k.field.Type):
		want, tag = "true or false", "!!bool"
	}
	switch {
	case n.Kind != yaml.ScalarNode:
		p.report(line, k.path, "must be %s, not %s", want, kindOf(n))
	case n.Tag != tag && want == "a string":
		p.report(line, k.path, "must be a string: write %q, in quotes", n.Value)
	case n.Tag != tag:
		p.report(line, k.path, "must be %s, not %s", want, quoteShort(n.Value))
	default:
		p.values[k.path], p.lines[k.path] = n.Value, line
		if err := k.set(n.Value); err != nil {
			p.report(line, k.path, "%v", err)
		}
	}
}

func (p *parser) parseObject(n *yaml.Node, line int, k key) {
	if n.Kind != yaml.MappingNode {
		p.report(line, k.path, "must be a mapping, not %s", kindOf(n))
		return
	}
	prefix := ""
	if k.path != "" {
		prefix = k.path + "."
	}
	first := map[string]int{}
	for i := 0; i+1 < len(n.Content); i += 2 { // keys and values alternate
		keyNode := n.Content[i]
		path := prefix + keyNode.Value
		if keyNode.Kind != yaml.ScalarNode {
			p.report(keyNode.Line, k.path, "a key must be a string, not %s", kindOf(keyNode))
			continue
		}
		if before, duplicate := first[keyNode.Value]; duplicate {
			p.report(keyNode.Line, path, "duplicate key, first set in line %d", before)
			continue
		}
		first[keyNode.Value] = keyNode.Line
		j := slices.IndexFunc(reflect.VisibleFields(k.field.Type), func(f reflect.StructField) bool { return keyName(f) == keyNode.Value })
		if j < 0 {
			p.report(keyNode.Line, "", "unknown key %s: %s", quoteShort(path), suggestKey(keyNode.Value, prefix, k.field.Type))
			continue
		}
		p.parseValue(n.Content[i+1], key{path: path, field: k.field.Type.Field(j), value: k.value.Field(j)})
	}
}

// quoteShort truncates and quotes s for an error message.
func quoteShort(s string) string {
	return strconv.Quote(shorten.Runes(s, 60))
}

func kindOf(n *yaml.Node) string {
	switch n.Kind {
	case yaml.MappingNode:
		return "a mapping"
	case yaml.SequenceNode:
		return "a list"
	case yaml.ScalarNode:
		return quoteShort(n.Value)
	}
	return "another kind of value"
}

// suggestKey names the key of t that is most similar to given, or all keys if none is similar.
func suggestKey(given, prefix string, t reflect.Type) string {
	nearest := ""
	limit := 1 + len(given)/2 // a similar key has an edit distance of at most half the length
	var all []string
	for _, f := range reflect.VisibleFields(t) {
		all = append(all, prefix+keyName(f))
		if d := spelling.Distance(strings.ToLower(given), strings.ToLower(keyName(f)), limit); d < limit {
			nearest, limit = prefix+keyName(f), d
		}
	}
	if nearest != "" {
		return "did you mean " + nearest + "?"
	}
	return "valid keys are " + strings.Join(all, ", ")
}
