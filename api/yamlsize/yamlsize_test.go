package yamlsize_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"unicode/utf16"

	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/api/yamlsize"
)

const limit = 1 << 10

var long = strings.Repeat("x", limit/4)

func utf16LE(text string) string {
	out := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(text)) {
		out = append(out, byte(unit), byte(unit>>8))
	}
	return string(out)
}

// doubling returns a document in which each of n levels refers to the previous one twice.
func doubling(n int) string {
	text := "l0: &l0 []\n"
	for i := range n {
		text += fmt.Sprintf("l%d: &l%[1]d [*l%d, *l%[2]d]\n", i+1, i)
	}
	return text
}

// Check limits the size of a document after its aliases are expanded, and accepts any document without aliases. long is
// a quarter of the limit, so the original and four aliases exceed it.
var documents = map[string]struct {
	text     string
	tooLarge bool
}{
	"empty":                 {"", false},
	"a few aliases":         {"a: &a " + long + "\nb: *a", false},
	"large without aliases": {"a: ls * && " + strings.Repeat(long, 8), false},
	"JSON":                  {`{"a":"&a *a"}`, false},
	"repeated string":       {"a: &a " + long + "\nb: [*a, *a, *a, *a]", true},
	"repeated key":          {"a: &a " + long + "\nb: [{*a : 1}, {*a : 1}, {*a : 1}, {*a : 1}]", true},
	"merge keys":            {"a: &a {k: " + long + "}\nb: [{<<: *a}, {<<: *a}, {<<: *a}, {<<: *a}]", true},
	"binary":                {"a: &a !!binary " + long + "\nb: [*a, *a, *a, *a]", true},
	"redefined anchor":      {"a: &a x\nb: &a " + long + "\nc: [*a, *a, *a, *a]", true},
	"UTF-16":                {utf16LE("a: &a " + long + "\nb: [*a, *a, *a, *a]"), true},
	"beyond 64 bits":        {doubling(100), true},
	"cycle":                 {"&a [*a]", true},
}

func TestCheck(t *testing.T) {
	for name, d := range documents {
		if err := yamlsize.Check([]byte(d.text), limit); errors.Is(err, yamlsize.ErrTooLarge) != d.tooLarge || !d.tooLarge && err != nil {
			t.Errorf("%s: Check returned %v", name, err)
		}
	}
	if err := yamlsize.Check([]byte("a: &a [\nb: *a"), limit); err == nil || errors.Is(err, yamlsize.ErrTooLarge) {
		t.Errorf("syntax error: %v", err)
	}
}

// Kubernetes decodes with another version of the parser. Whatever passes must be small there too.
func FuzzCheck(f *testing.F) {
	for _, d := range documents {
		f.Add([]byte(d.text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if yamlsize.Check(text, limit) != nil {
			return
		}
		const escape = len(`\u0000`) // the most that one byte grows in JSON
		if out, err := yaml.YAMLToJSON(text); err == nil && len(out) > escape*max(limit, len(text))+2 {
			t.Errorf("%d bytes passed and decode to %d", len(text), len(out))
		}
	})
}
