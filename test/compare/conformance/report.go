package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
)

// result is the outcome of one spec.
type result struct {
	name    string
	passed  bool
	skipped bool   // the spec skipped itself
	message string // why it failed
	why     string // the reason shown on the results page
}

// read parses Ginkgo's report. It returns the results of the tests that were selected, and the
// names of all tests in the suite.
func read(file string) (results []result, all []string, err error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, nil, err
	}
	var reports []struct {
		SpecReports []struct {
			ContainerHierarchyTexts []string
			LeafNodeText            string
			LeafNodeType            string
			State                   string
			Failure                 struct{ Message string }
		}
	}
	if err := json.Unmarshal(data, &reports); err != nil {
		return nil, nil, fmt.Errorf("%s: %w", file, err)
	}
	for _, report := range reports {
		for _, s := range report.SpecReports {
			if s.LeafNodeType != "It" {
				continue
			}
			name := strings.Join(append(s.ContainerHierarchyTexts, s.LeafNodeText), " ")
			all = append(all, name)
			if s.State == "pending" || s.State == "skipped" && s.Failure.Message == "" {
				continue
			}
			results = append(results, result{
				name: name, passed: s.State == "passed", skipped: s.State == "skipped", message: cmp.Or(s.Failure.Message, s.State),
			})
		}
	}
	slices.SortFunc(results, func(a, b result) int { return strings.Compare(a.name, b.name) })
	return results, all, nil
}

var sig = regexp.MustCompile(`^\[sig-([a-z-]+)\] `)

// areaOf returns the SIG in a test's name, or "other".
func areaOf(name string) string {
	if m := sig.FindStringSubmatch(name); m != nil {
		return m[1]
	}
	return "other"
}

type count struct{ passed, all int }

func counts(results []result) (areas map[string]count, whole count) {
	areas = map[string]count{}
	for _, r := range results {
		c := areas[areaOf(r.name)]
		c.all++
		whole.all++
		if r.passed {
			c.passed++
			whole.passed++
		}
		areas[areaOf(r.name)] = c
	}
	return areas, whole
}

func summary(results []result) string {
	var b strings.Builder
	areas, whole := counts(results)
	for _, area := range slices.Sorted(maps.Keys(areas)) {
		fmt.Fprintf(&b, "%-20s %3d of %3d\n", area, areas[area].passed, areas[area].all)
	}
	fmt.Fprintf(&b, "%-20s %3d of %3d\n", "passed", whole.passed, whole.all)
	return b.String()
}

const (
	conformanceHead = `# Kubernetes conformance test results

` + "`make conformance`" + ` runs all conformance tests of Kubernetes 1.37, unmodified, on a cluster of one server and one worker
node, and writes this page. It fails if a test in Kubernetes' own list is missing or does not pass. The test images are built
locally from Kubernetes' source and Debian's packages. Troupe is not a certified Kubernetes distribution.

The conformance tests of dynamic resource allocation cover only its API. The [other end-to-end tests](e2e.md) run it with a driver.

` + "`make conformance FOCUS=pattern`" + ` runs the matching tests and updates only their rows. See also the results of the
[other end-to-end tests](e2e.md) and the [storage tests](storage.md), and [Differences from Kubernetes](../../docs/reference/kubernetes.md).

`
	passedMark = "passed"
	failedMark = "fails"
)

// line matches a row of the results table: name, result and reason.
var line = regexp.MustCompile("(?m)^\\| `(.*)` \\| (" + passedMark + "|" + failedMark + ") \\| (.*) \\|$")

// cell makes text safe for a Markdown table cell.
var cell = strings.NewReplacer("`", "'", "|", "/", "\n", " ").Replace

// write merges results into the page. It keeps the rows of tests that did not run, unless their names are no longer
// in suite.
func write(page, head string, results []result, suite []string) error {
	exists := map[string]bool{}
	for _, name := range suite {
		exists[cell(name)] = true
	}
	all := map[string]result{}
	old, err := os.ReadFile(page)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, m := range line.FindAllStringSubmatch(string(old), -1) {
		if exists[m[1]] {
			all[m[1]] = result{name: m[1], passed: m[2] == passedMark, why: m[3]}
		}
	}
	for _, r := range results {
		r.name, r.why = cell(r.name), reasonOf(r)
		all[r.name] = r
	}
	results = slices.SortedFunc(maps.Values(all), func(a, b result) int { return strings.Compare(a.name, b.name) })
	var b strings.Builder
	b.WriteString(head)
	areas, whole := counts(results)
	fmt.Fprintf(&b, "%d of %d pass.\n\n| Area | Passed | Total |\n|---|---|---|\n", whole.passed, whole.all)
	for _, area := range slices.Sorted(maps.Keys(areas)) {
		fmt.Fprintf(&b, "| %s | %d | %d |\n", area, areas[area].passed, areas[area].all)
	}
	for _, passed := range []bool{false, true} {
		if !passed && whole.passed == whole.all {
			continue
		}
		title, mark := "\n## Failing and skipped tests\n\n", failedMark
		if passed {
			title, mark = "\n## Passing tests\n\n", passedMark
		}
		b.WriteString(title + "| Test | Result | Reason |\n|---|---|---|\n")
		for _, r := range results {
			if r.passed == passed {
				why := ""
				if !passed {
					why = cmp.Or(r.why, "Not investigated.")
				}
				fmt.Fprintf(&b, "| `%s` | %s | %s |\n", r.name, mark, why)
			}
		}
	}
	if head == moreHead {
		b.WriteString(omittedSection(suite))
	}
	return os.WriteFile(page, []byte(b.String()), 0o644)
}
