package main

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab/generated"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

var update = flag.Bool("update", false, "rewrite targets.mk and the tables in CONTRIBUTING.md")

func TestDocsShowTheTable(t *testing.T) {
	all := table(variables{})
	generated.Check(t, *update, repo.Path("CONTRIBUTING.md"), "test/suites", commandsTable(all)+"\n"+suitesTable(all))
	if *update {
		must.Succeed(t, os.WriteFile("targets.mk", []byte(makeTargets(all)), 0o644))
	}
	if string(must.Get(os.ReadFile("targets.mk"))(t)) != makeTargets(all) {
		t.Error(`targets.mk is out of date: run "make docs"`)
	}
}

// makeTargets returns the names of the suites for the Makefile, and their lines for "make help".
func makeTargets(all suites) string {
	gate, _ := all.find("gate")
	gateSuites := slices.Concat([]string{"gate"}, all.scheduled(inTest), all.partsOf(gate))
	longSuites := slices.Concat([]string{"test-all"}, all.scheduled(inTestAll), all.scheduled(onRequest))
	text := "# Code generated from table.go by \"make docs\". DO NOT EDIT.\n\n"
	text += fmt.Sprintf("GATE_SUITES := %s\nLONG_SUITES := %s\n\n", strings.Join(gateSuites, " "), strings.Join(longSuites, " "))
	for _, s := range all {
		notes := joinNonEmpty("; ", s.usage, onlyIf(requirements(s) != "", "needs "+requirements(s)))
		text += fmt.Sprintf("%s: ## %s%s\n", s.name, s.purpose, onlyIf(notes != "", " ("+notes+")"))
	}
	return text
}

// commandsTable shows the suites that consist of others.
func commandsTable(all suites) string {
	text := "| command | runs | budget on two cores: empty caches; after a change |\n|---|---|---|\n"
	for _, s := range all {
		if s.parts == "" {
			continue
		}
		limits := "none"
		if b := all.budgetOf(s.name); b != (budget{}) {
			limits = fmt.Sprintf("%.0f min; %.0f min", b.fresh.Minutes(), b.warm.Minutes())
		}
		text += fmt.Sprintf("| `make %s` | `make %s`, then the suites marked \"%s\" below | %s |\n", s.name, s.parts, s.includes, limits)
	}
	return text
}

func suitesTable(all suites) string {
	text := "| suite | runs in | checks | variables | also needs | time limit of a package or run |\n|---|---|---|---|---|---|\n"
	for _, s := range all {
		if s.parts != "" {
			continue
		}
		name := "`" + s.name + "`"
		if s.doc != "" {
			name = fmt.Sprintf("[%s](%s)", name, s.doc)
		}
		cells := []string{name, string(s.when), markCode(s.purpose), markCode(s.usage), markCode(requirements(s)), timeLimit(s)}
		text += "| " + strings.Join(cells, " | ") + " |\n"
	}
	return text
}

func requirements(s suite) string {
	return joinNonEmpty(", ", onlyIf(s.micromamba, "micromamba"), onlyIf(s.input.variable != "", s.input.variable+"=directory"))
}

func timeLimit(s suite) string {
	switch limit := s.packageTimeout(); {
	case len(goTests(s)) == 0 && s.timeout == 0:
		return ""
	case limit == noTimeout:
		return "none"
	case limit%time.Hour == 0:
		return fmt.Sprintf("%.0f h", limit.Hours())
	default:
		return fmt.Sprintf("%.0f min", limit.Minutes())
	}
}

// code matches paths of files, assignments, and the variables that the usage texts name without a value.
var code = regexp.MustCompile(`\b(docs|test)/[\w/-]+\.(md|txt)|\b[A-Z_]+=('[^']*'|[\w/]+)|\b(FOCUS|PART|PKG|RUN)\b`)

var quotedCommand = regexp.MustCompile(`"([^"]+)"`)

// markCode turns a line of "make help" into Markdown.
func markCode(text string) string {
	return quotedCommand.ReplaceAllString(code.ReplaceAllString(text, "`$0`"), "`$1`")
}

func joinNonEmpty(separator string, texts ...string) string {
	return strings.Join(slices.DeleteFunc(texts, func(text string) bool { return text == "" }), separator)
}
