package actors_test

import (
	"flag"
	"fmt"
	"go/doc"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/guests"
	"github.com/troupe-sh/troupe/actors/control/persistentvolumes"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/cluster/journal/model"
	"github.com/troupe-sh/troupe/cluster/snapshots"
	"github.com/troupe-sh/troupe/messages"
)

var update = flag.Bool("update", false, "write docs/actors.md anew")

const page = "../docs/actors.md"

// TestTheDocsShowTheTrees compares docs/actors.md with the declaration.
func TestTheDocsShowTheTrees(t *testing.T) {
	want := draw(t)
	if *update {
		if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != want {
		t.Errorf("%s is out of date: make docs", page)
	}
}

func draw(t *testing.T) string {
	system := supervise.NewSystem(nil)
	defer system.Shutdown()
	shared := actors.Shared{System: system, Kernel: mailbox.Real()}
	var b strings.Builder
	b.WriteString("# The actors\n\nWritten by `make docs` from `actors/tree.go` and the packages' own words.\n")
	for _, tree := range []struct {
		title string
		node  supervise.Node
	}{
		{"The control tree, on the leader", actors.Control(actors.ControlDeps{Shared: shared, Journal: model.New(model.Options{Decode: api.Decode}), Guests: guests.All, StateBackups: persistentvolumes.StateBackups{Interval: 1}, Disks: func(string, func(messages.DisksClient) error) error { return nil }})},
		{"The node tree, on every machine", actors.Machine(actors.MachineDeps{Shared: shared, History: &history.Store{}, Snapshots: &snapshots.Store{}})},
		{"The tree between machines, on every machine of a cluster", actors.Between(actors.BetweenDeps{Shared: shared})},
	} {
		b.WriteString("\n## " + tree.title + "\n\n```mermaid\n")
		if err := tree.node.Mermaid(&b); err != nil {
			t.Fatal(err)
		}
		b.WriteString("```\n")
	}
	b.WriteString("\n## The guests\n\n| guest | what it does | runs while there are |\n|---|---|---|\n")
	for _, g := range guests.All {
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", g.Name, g.Why, strings.Join(g.Kinds, ", "))
	}
	b.WriteString("\n## Their contracts\n")
	for _, c := range contracts(t) {
		b.WriteString("\n### " + c.name + "\n\n" + c.text)
	}
	return b.String()
}

type contract struct{ name, text string }

// contracts are the package comments of the actors.
func contracts(t *testing.T) (all []contract) {
	files, err := filepath.Glob("*/*/*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		f, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ParseComments|parser.PackageClauseOnly)
		if err != nil {
			t.Fatal(err)
		}
		text := f.Doc.Text()
		if !strings.Contains(text, "Supervisor ") && !strings.Contains(text, "shell of package reconcile") {
			continue // no actor of its own
		}
		all = append(all, contract{filepath.Dir(file), string(new(doc.Package).Markdown(text))})
	}
	return all
}
