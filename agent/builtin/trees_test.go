package builtin_test

import (
	"flag"
	"fmt"
	"go/doc"
	"go/parser"
	"go/token"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/backupmaintenance"
	"github.com/troupe-sh/troupe/actors/control/guests"
	"github.com/troupe-sh/troupe/actors/control/persistentvolumes"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/node/clock"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/builtin"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/cluster/journal/model"
	"github.com/troupe-sh/troupe/cluster/snapshots"
	"github.com/troupe-sh/troupe/messages"
)

var update = flag.Bool("update", false, "regenerate docs/internals/actors.md")

const (
	page      = "../../docs/internals/actors.md"
	actorsDir = "../../actors/"
)

const introduction = `# Actors and supervision trees

This page lists the agent's actors. ` + "`make docs` generates it from `actors/tree.go`, `agent/builtin`" + ` and the package comments.
Read [the architecture](../ARCHITECTURE.md#supervision-trees) first. [Host services](../reference/host-services.md) lists the fourth tree.

In the diagrams, italics give a supervisor's strategy and restart limit. *One for one* restarts only the failed child.
*Rest for one* also restarts the children that were started after it. *5 in 1m* allows five restarts within a minute.
`

// TestTheDocsShowTheTrees compares docs/internals/actors.md with the declaration.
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
		t.Errorf("%s is out of date: run make docs", page)
	}
}

func draw(t *testing.T) string {
	system := supervise.NewSystem(nil)
	defer system.Shutdown()
	shared := actors.Shared{System: system, Kernel: mailbox.Real()}
	shared.Services.Prefix = netip.MustParsePrefix("10.96.0.0/16")
	all := builtin.All(builtin.Host{Agent: agent.New(agent.Config{Shared: shared}), Settings: &settings.Settings{}, Peers: struct{ builtin.Peers }{}})
	control := actors.ControlDeps{
		Shared: shared, NodeLeases: true, Journal: model.New(model.Options{Decode: api.Decode}), Guests: guests.All, BackupMaintenance: &backupmaintenance.Config{},
		StateBackups: persistentvolumes.StateBackups{Interval: 1}, Disks: func(string, func(messages.DisksClient) error) error { return nil },
	}
	node := actors.NodeDeps{Shared: shared, Clocks: struct{ clock.Peers }{}, History: &history.Store{}, Snapshots: &snapshots.Store{}}
	var b strings.Builder
	b.WriteString(introduction)
	for _, tree := range []struct {
		title string
		node  supervise.Node
	}{
		{"Control tree (on the leader)", actors.Control(control, all.Control(control)...)},
		{"Node tree (on every node)", actors.Node(node, all.Node(&node)...)},
		{"Cluster tree (on every node of a multi-node cluster)", actors.Cluster(actors.ClusterDeps{Shared: shared})},
	} {
		b.WriteString("\n## " + tree.title + "\n\n```mermaid\n")
		if err := tree.node.Mermaid(&b); err != nil {
			t.Fatal(err)
		}
		b.WriteString("```\n")
	}
	b.WriteString("\n## Guests (embedded Kubernetes controllers)\n\n| Guest | Purpose | Runs while these resources exist |\n|---|---|---|\n")
	for _, g := range guests.All {
		kinds := strings.Join(g.Kinds, ", ")
		if g.Only != nil {
			kinds = "certain " + kinds
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", g.Name, g.Why, kinds)
	}
	b.WriteString("\n## Actor packages\n")
	for _, c := range contracts(t) {
		b.WriteString("\n### " + c.name + "\n\n" + c.text)
	}
	return b.String()
}

type contract struct{ name, text string }

// contracts are the package comments of the actors.
func contracts(t *testing.T) (all []contract) {
	files, err := filepath.Glob(actorsDir + "*/*/*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		f, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ParseComments|parser.PackageClauseOnly)
		if err != nil {
			t.Fatal(err)
		}
		text := f.Doc.Text()
		if !strings.Contains(text, "Supervisor ") && !strings.Contains(text, "package reconcile") {
			continue // no actor of its own
		}
		file = strings.TrimPrefix(file, actorsDir)
		text, _, hasDesign := strings.Cut(text, "\n# ") // the sections below a heading stay in the code
		markdown := string(new(doc.Package).Markdown(text))
		if hasDesign {
			markdown += fmt.Sprintf("\nIts [package comment](../../actors/%s) has the design.\n", file)
		}
		all = append(all, contract{filepath.Dir(file), markdown})
	}
	return all
}
