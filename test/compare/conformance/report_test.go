package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// report is a Ginkgo JSON report with three tests that ran.
const report = `[{"SpecReports": [
 {"LeafNodeType": "BeforeSuite", "State": "passed"},
 {"LeafNodeType": "It", "State": "skipped", "LeafNodeText": "is of no interest"},
 {"LeafNodeType": "It", "State": "passed", "ContainerHierarchyTexts": ["[sig-node] Pods"], "LeafNodeText": "should start"},
 {"LeafNodeType": "It", "State": "passed", "ContainerHierarchyTexts": ["[sig-node] Pods"], "LeafNodeText": "is removed later"},
 {"LeafNodeType": "It", "State": "failed", "ContainerHierarchyTexts": ["[sig-apps] Job"], "LeafNodeText": "should end", "Failure": {"Message": "it ran on"}}]}]`

// The second run skips one test, passes the one that had failed, and no longer has the third. The results page
// must keep the first result, update the second and drop the third. Totals are per SIG, as the number of tests that
// passed and the number that ran.
func TestPartialRunKeepsTheResultsOfExistingTests(t *testing.T) {
	file, page := filepath.Join(t.TempDir(), "report.json"), filepath.Join(t.TempDir(), "page.md")
	updatePage := func(text string) []result {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		r, suite, err := read(file)
		if err != nil {
			t.Fatal(err)
		}
		if err := write(page, conformanceHead, r, suite); err != nil {
			t.Fatal(err)
		}
		return r
	}
	first := updatePage(report)
	if len(first) != 3 || first[0].message != "it ran on" || !strings.Contains(summary(first), "apps                   0 of   1") {
		t.Errorf("want 3 results, with the failed apps test first, got %+v\n%s", first, summary(first))
	}
	updatePage(`[{"SpecReports": [
 {"LeafNodeType": "It", "State": "skipped", "ContainerHierarchyTexts": ["[sig-node] Pods"], "LeafNodeText": "should start"},
 {"LeafNodeType": "It", "State": "passed", "ContainerHierarchyTexts": ["[sig-apps] Job"], "LeafNodeText": "should end"}]}]`)
	got, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"2 of 2 pass.", "| apps | 1 | 1 |", "| `[sig-apps] Job should end` | passed |  |", "| `[sig-node] Pods should start` | passed |  |"} {
		if !strings.Contains(string(got), want) {
			t.Errorf("no %q in\n%s", want, got)
		}
	}
}

// An omitted test is listed once with its first reason, also after a second run, and is not counted. The patterns
// for DRA do not omit other tests.
func TestOmittedTestsAreListedAndNotCounted(t *testing.T) {
	const (
		ran      = "[sig-node] [DRA] kubelet registers plugin"
		omitted  = "[sig-node] [DRA] [FeatureGate:DRAExtendedResource] runs [Feature:OffByDefault]"
		otherSIG = "[sig-apps] Job runs [Feature:OffByDefault]"
	)
	skip := regexp.MustCompile(omittedPattern())
	for name, want := range map[string]bool{ran: false, omitted: true, otherSIG: false} {
		if got := skip.MatchString(name); got != want {
			t.Errorf("%s: omitted is %t, want %t", name, got, want)
		}
	}
	page := filepath.Join(t.TempDir(), "page.md")
	for range 2 {
		if err := write(page, moreHead, []result{{name: ran, passed: true}}, []string{ran, omitted, otherSIG}); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"1 of 1 pass.", omitted, "| `" + omitted + "` | " + omissions[0].why + " |"} {
		if strings.Count(string(got), want) != 1 {
			t.Errorf("want %q once in\n%s", want, got)
		}
	}
}
