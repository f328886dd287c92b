package config

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const (
	docsPage = "../../docs/reference/configuration.md"
	// The text before this line of docsPage is written by hand.
	generatedMarker = "<!-- \"make docs\" generates this table from the type Config in agent/config. -->\n"
)

func TestDocsListEveryKey(t *testing.T) {
	page, err := os.ReadFile(docsPage)
	if err != nil {
		t.Fatal(err)
	}
	intro, have, found := strings.Cut(string(page), generatedMarker)
	if !found {
		t.Fatalf("%s lacks the line %s", docsPage, generatedMarker)
	}
	want := keyTable()
	if *update {
		if err := os.WriteFile(docsPage, []byte(intro+generatedMarker+want), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if d := cmp.Diff(want, have); d != "" {
		t.Errorf("%s is out of date: run make docs\n%s", docsPage, d)
	}
}

func TestDocsExamplesAreValid(t *testing.T) {
	page, err := os.ReadFile(docsPage)
	if err != nil {
		t.Fatal(err)
	}
	examples := strings.Split(string(page), "```yaml\n")[1:]
	if len(examples) == 0 {
		t.Fatalf("%s has no examples", docsPage)
	}
	for _, example := range examples {
		example, _, _ = strings.Cut(example, "```")
		if err := Parse(Default(), "example", []byte(example)); err != nil {
			t.Errorf("%v\n%s", err, example)
		}
	}
}

// keyTable renders the generated part of docsPage.
func keyTable() string {
	escape := strings.NewReplacer("*", `\*`, "|", `\|`, "$", `\$`)
	code := func(prefix, text string) string {
		if text == "" {
			return ""
		}
		return "`" + prefix + text + "`"
	}
	var b strings.Builder
	b.WriteString("\n| Key | Flag | Type | Default | Reload | Description |\n|---|---|---|---|---|---|\n")
	for _, k := range keys(Default()) {
		tag, kind, reload := k.field.Tag, (&flagValue{key: k}).Type(), "no"
		if tag.Get("min") != "" {
			kind += fmt.Sprintf(", %s to %s", tag.Get("min"), tag.Get("max"))
		}
		if tag.Get("reload") != "" {
			reload = "yes"
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s | %s | %s |\n", k.path, code("--", k.flag()), kind, code("", tag.Get("default")), reload, escape.Replace(tag.Get("doc")))
	}
	return b.String()
}
