package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/kubectl"
)

const (
	cliPage = "../../docs/reference/cli.md"
	// The text before this line of cliPage is written by hand.
	generatedMarker = "<!-- \"make docs\" generates the rest of this page from the commands' help. -->\n"
)

// The CLI reference must match the commands' help. With the test flag -update (verbs_test.go), the page is rewritten.
func TestDocsListEveryCommand(t *testing.T) {
	t.Setenv("TROUPE_SOCKET", "") // these two set the defaults of flags
	t.Setenv("TROUPE_CREDENTIAL", "")
	page, err := os.ReadFile(cliPage)
	if err != nil {
		t.Fatal(err)
	}
	intro, have, found := strings.Cut(string(page), generatedMarker)
	if !found {
		t.Fatalf("%s lacks the line %s", cliPage, generatedMarker)
	}
	want := cliReference(newRoot(genericiooptions.NewTestIOStreamsDiscard()))
	if *update {
		if err := os.WriteFile(cliPage, []byte(intro+generatedMarker+want), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if d := cmp.Diff(want, have); d != "" {
		t.Errorf("%s is out of date: run make docs\n%s", cliPage, d)
	}
}

// cliReference renders the generated part of cliPage.
func cliReference(root *cobra.Command) string {
	var index, own, upstream strings.Builder
	for _, cmd := range allCommands(root) {
		if kubectl.IsUpstream(cmd) {
			fmt.Fprintf(&upstream, "%s\n", usageLine(cmd))
			continue
		}
		path := cmd.CommandPath()
		fmt.Fprintf(&index, "| [`%s`](#%s) | %s |\n", path, strings.ReplaceAll(path, " ", "-"), markdown.Replace(cmd.Short))
		own.WriteString(commandSection(cmd))
	}
	return "\n## Global flags\n" + flagTable(root.PersistentFlags()) +
		"\n## Troupe commands\n\n| Command | Description |\n|---|---|\n" + index.String() + own.String() +
		"\n## kubectl commands\n\nRun `troupe COMMAND --help` for the flags and examples of these commands.\n\n```text\n" + upstream.String() + "```\n"
}

func usageLine(cmd *cobra.Command) string {
	line := strings.Join(strings.Fields(cmd.Parent().CommandPath()+" "+cmd.Use), " ")
	switch {
	case kubectl.IsUpstream(cmd) || !cmd.HasSubCommands():
		return line
	case cmd.Runnable():
		return line + "\n" + cmd.CommandPath() + " COMMAND"
	}
	return line + " COMMAND"
}

func commandSection(cmd *cobra.Command) string {
	description := cmd.Long
	if description == "" {
		description = cmd.Short + "."
	}
	text := fmt.Sprintf("\n### %s\n\n```text\n%s\n```\n\n%s\n", cmd.CommandPath(), usageLine(cmd), markdown.Replace(trimLines(description)))
	if len(cmd.Aliases) > 0 {
		text += "\nAliases: `" + strings.Join(cmd.Aliases, "`, `") + "`\n"
	}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.AddFlagSet(cmd.LocalFlags())
	cmd.InheritedFlags().VisitAll(func(f *pflag.Flag) {
		if !kubectl.IsUpstream(cmd.Parent()) && cmd.Root().PersistentFlags().Lookup(f.Name) == nil {
			flags.AddFlag(f)
		}
	})
	text += flagTable(flags)
	if cmd.Example != "" {
		text += "\n```sh\n" + trimLines(cmd.Example) + "\n```\n"
	}
	return text
}

func flagTable(flags *pflag.FlagSet) string {
	var rows strings.Builder
	flags.VisitAll(func(f *pflag.Flag) {
		name, value := "`--"+f.Name+"`", ""
		if f.Shorthand != "" {
			name = "`-" + f.Shorthand + "`, " + name
		}
		if f.DefValue != "" && f.DefValue != "[]" {
			value = "`" + f.DefValue + "`"
		}
		fmt.Fprintf(&rows, "| %s | %s | %s | %s |\n", name, f.Value.Type(), value, markdown.Replace(f.Usage))
	})
	if rows.Len() == 0 {
		return ""
	}
	return "\n| Flag | Type | Default | Description |\n|---|---|---|---|\n" + rows.String()
}

// markdown escapes plain text for a paragraph or a table cell.
var markdown = strings.NewReplacer("*", `\*`, "|", `\|`, "<", `\<`, "$", `\$`, "~", `\~`)

func trimLines(text string) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		lines[i] = strings.TrimSpace(line)
	}
	return strings.Join(lines, "\n")
}
