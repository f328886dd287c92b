package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
)

// enterTree makes a new directory with the given files the current one. Its make runs apart from a make that runs the test.
func enterTree(t *testing.T, files map[string]string) {
	t.Chdir(t.TempDir())
	t.Setenv("MAKEFLAGS", "")
	for name, text := range files {
		must.Succeed(t, os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o755))
	}
}

// The targets print their names, and the one in $BROKEN fails.
const makefile = "a b c:\n\t@echo ran $@; [ $@ != '$(BROKEN)' ]\n"

// runSuite runs the first suite, and returns the output and the letters that follow "ran" in it.
func runSuite(v variables, all ...suite) (out, ran string, err error) {
	var output strings.Builder
	err = (&runner{variables: v, suites: all, out: &output}).run(all[0].name)
	for _, match := range regexp.MustCompile(`(?m)^ran (.)`).FindAllStringSubmatch(output.String(), -1) {
		ran += match[1]
	}
	return output.String(), ran, err
}

// Each step builds on the record that the previous one has left.
func TestPartsResumeAtAFailure(t *testing.T) {
	enterTree(t, map[string]string{"Makefile": makefile})
	for _, step := range []struct {
		broken, resume string
		keepGoing      bool
		ran, report    string
	}{
		{broken: "b", ran: "ab", report: `a .*passed.*\nb .*FAILED\nc .*not run\ntotal`},
		{broken: "b", resume: "1", keepGoing: true, ran: "bc", report: `a .*passed.*\nb .*FAILED\nc .*passed`},
		{resume: "1", ran: "b", report: `a .*passed.*\nb .*passed.*\nc .*passed`},
		{ran: "abc", report: `c .*passed`},
	} {
		t.Setenv("BROKEN", step.broken)
		out, ran, err := runSuite(variables{resume: step.resume}, suite{name: "all", parts: "a b c", keepGoing: step.keepGoing})
		if (err != nil) != (step.broken != "") || ran != step.ran || !regexp.MustCompile(step.report).MatchString(out) {
			t.Errorf("want %+v, got error %v and the output:\n%s", step, err, out)
		}
	}
}

func TestASuiteThatCannotRunDoesNotPass(t *testing.T) {
	enterTree(t, map[string]string{"Makefile": makefile})
	withInput := suite{name: "b", input: input{variable: "CSI"}, needs: "a"}
	out, ran, err := runSuite(variables{}, suite{name: "all", parts: "a b c", keepGoing: true}, withInput)
	if err == nil || ran != "ac" || !strings.Contains(out, "not run because it needs CSI=DIRECTORY") {
		t.Errorf("as a part without its input: got error %v and the output:\n%s", err, out)
	}
	t.Setenv("PATH", t.TempDir())
	if _, _, err := runSuite(variables{}, suite{name: "b", micromamba: true}); err == nil || !strings.Contains(err.Error(), "NOT RUN: b needs micromamba") {
		t.Errorf("without micromamba: got error %v", err)
	}
}

func TestRUNMustMatchATestOfTheSuite(t *testing.T) {
	enterTree(t, map[string]string{
		"Makefile":    makefile,
		"x/a_test.go": "package p\n\nfunc TestA(t *testing.T) {}\n",
		"y/b_test.go": "package p\n\nfunc TestB(t *testing.T) {}\n",
	})
	whole := suite{name: "all", parts: "a b c"}
	a := suite{name: "a", steps: steps(goTest{packages: "x"})}
	b := suite{name: "b", steps: steps(goTest{packages: "y"})}
	for run, want := range map[string]string{"TestB/subtest": "abc", "^$": "abc", "TestTypo": ""} {
		out, ran, err := runSuite(variables{run: run}, whole, a, b)
		if ran != want || (err == nil) != (want != "") {
			t.Errorf("with RUN=%s: want the parts %q to run, got error %v and the output:\n%s", run, want, err, out)
		}
	}
}

func TestRUNNeedNotMatchInEveryPart(t *testing.T) {
	enterTree(t, map[string]string{
		"Makefile":    "a:\n\t@echo ran $$" + partVariable + "\n",
		"x/a_test.go": "package p\n\nfunc TestA(t *testing.T) {}\n",
	})
	if out, ran, err := runSuite(variables{}, suite{name: "all", parts: "a"}); ran != "1" || err != nil {
		t.Errorf("want the part to know that it is one, got error %v and the output:\n%s", err, out)
	}
	// The first step fails, which shows that the suite has started.
	part := suite{name: "a", steps: steps(command{"false"}, goTest{packages: "x"})}
	for isPart, want := range map[bool]string{false: `RUN="TestB" matches no test of a`, true: "a failed"} {
		if _, _, err := runSuite(variables{run: "TestB", isPart: isPart}, part); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with isPart=%t: got error %v, want %q", isPart, err, want)
		}
	}
}

func TestASuiteStopsAtAFailedNeedOrStep(t *testing.T) {
	enterTree(t, map[string]string{"Makefile": makefile})
	for broken, want := range map[string]string{"a": "a", "b": "ab", "": "abc"} {
		s := suite{name: "s", needs: "a", env: []string{"BROKEN=" + broken}, steps: steps(command{"make", "b"}, command{"make", "c"})}
		if out, ran, err := runSuite(variables{}, s); ran != want || (err != nil) != (broken != "") {
			t.Errorf("with %q broken: want %s to run, got error %v and the output:\n%s", broken, want, err, out)
		}
	}
}

func TestGoTestArguments(t *testing.T) {
	source := func(constraint, test string) string {
		return onlyIf(constraint != "", "//go:build "+constraint+"\n\n") + "package p\n\nfunc " + test + "(t *testing.T) {}\n"
	}
	enterTree(t, map[string]string{
		"a/unit_test.go":       source("", "TestUnit"),
		"a/root_test.go":       source("integration", "TestRoot"),
		"a/long_test.go":       source("integration && long", "TestLong"),
		"a/testdata/x_test.go": source("", "TestData"),
		"b/b.go":               "package p\n\nimport \"sync\"\n",
		"b/b_test.go":          source("", "TestB"),
		"b/slow_test.go":       source("!race", "TestSlow"),
		"own/own_test.go":      source("integration && long", "TestOwn"),
		"other/go.mod":         "module other\n",
		"other/other_test.go":  source("", "TestOther"),
		"list.txt":             "# a comment\nb TestB first\na TestRoot second\n",
	})
	all := suites{{steps: steps(goTest{packages: "own", tags: long, dedicated: true})}}
	for _, c := range []struct {
		step goTest
		v    variables
		want string
	}{
		{step: goTest{packages: "b ..."}, want: "./b ./a"},
		{step: goTest{packages: "...", except: "b/..."}, want: "./a"},
		{step: goTest{packages: "...", concurrentOnly: true, race: true, skip: []string{"TestB"}}, want: "-skip=^(TestB)$ -race ./b"},
		{step: goTest{packages: "...", tags: integration, taggedOnly: true}, want: "-tags=integration -run=^(TestRoot)$ -count=1 ISOLATED ./a"},
		{step: goTest{packages: "...", tags: long, taggedOnly: true}, want: "-tags=integration,long -run=^(TestLong)$ -count=1 ISOLATED ./a"},
		{step: goTest{list: "list.txt"}, want: "-run=^(TestB|TestRoot)$ ./b ./a"},
		{step: goTest{packages: "b", args: []string{"-focus=", "-seed=1"}}, want: "./b -args -seed=1"},
		{step: goTest{packages: "b", uncached: true}, v: variables{testFlags: "-count=20 -skip 'A|B'"}, want: "-count=1 -count=20 -skip A|B ./b"},
		{step: goTest{packages: "...", pattern: "Unit"}, v: variables{run: "TestB/x"}, want: "-run=TestB/x ./b"},
		{step: goTest{packages: "..."}, v: variables{run: "TestB/x|TestUnit"}, want: "-run=TestB/x|TestUnit ./a ./b"},
		{step: goTest{packages: "b", skip: []string{"TestB"}}, v: variables{run: "TestB"}, want: "-run=TestB ./b"},
		{step: goTest{packages: "...", race: true}, v: variables{run: "Unit|Slow"}, want: "-run=Unit|Slow -race ./a"},
		{step: goTest{packages: "..."}, v: variables{run: "^$"}, want: "-run=^$ ./a ./b"},
	} {
		args := must.Get(c.step.arguments(&runner{variables: c.v, suites: all}, suite{}))(t)
		if got := strings.Replace(strings.Join(args, " "), isolated(), "ISOLATED", 1); got != "-vet=off -timeout=30m0s "+c.want {
			t.Errorf("%+v with %+v: got %s, want %s", c.step, c.v, got, c.want)
		}
	}
}

func TestSummaryHasOnlyMarkedLines(t *testing.T) {
	enterTree(t, map[string]string{"results.json": `{"Output":"    run.go:88: summary: seed 7: \"mesh\" passed\n"}
{"Output":"    run.go:90: a step\n"}
{"Action":"pass"}
{"Output":"    run.go:83: summary: healed: keeper/3\n"}
{"Output":"cut o`})
	if got, want := summary("results.json"), []string{"healed: keeper/3", `seed 7: "mesh" passed`}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
