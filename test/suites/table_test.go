package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

// selectedTests returns the tests that g runs without variables.
func selectedTests(t *testing.T, all suites, g goTest) (selected []testFunc) {
	s := must.Get(g.selection(all, ""))(t)
	topLevel, _, _ := strings.Cut(s.pattern, "/")
	pattern := regexp.MustCompile(topLevel)
	for _, dir := range s.packages {
		for _, test := range must.Get(testsIn(dir, g.tags))(t) {
			if pattern.MatchString(test.name) && !slices.Contains(g.skip, test.name) {
				selected = append(selected, test)
			}
		}
	}
	return selected
}

// kernelTests returns the tests that only the scripts of "make kernel" can compile, as far as they run them.
func kernelTests(t *testing.T) []goTest {
	found := []goTest{{packages: "test/long/kernel/arm64", tags: "kernel"}}
	for line := range strings.Lines(string(must.Get(os.ReadFile("test/long/kernel/features.txt"))(t))) {
		if fields := strings.Fields(line); len(fields) >= 2 && !strings.HasPrefix(line, "#") {
			found = append(found, goTest{packages: fields[0], tags: "integration,kernel", pattern: fields[1]})
		}
	}
	return found
}

// A test with a new build tag, or one that a suite's pattern misses, would otherwise never run.
func TestSuitesSelectEveryTest(t *testing.T) {
	t.Chdir(repo.Path("."))
	all, selected := table(variables{}), map[testFunc]bool{}
	for _, s := range all {
		runs := goTests(s)
		if s.name == "kernel" {
			runs = kernelTests(t)
		}
		for _, g := range runs {
			tests := selectedTests(t, all, g)
			if len(tests) == 0 {
				t.Errorf("a step of %s selects no test: %+v", s.name, g)
			}
			for _, test := range tests {
				selected[test] = true
			}
		}
	}
	for _, dir := range must.Get(moduleDirs())(t) {
		files := must.Get(filepath.Glob(filepath.Join(dir, "*_test.go")))(t)
		for _, test := range must.Get(testsOf(files))(t) {
			if !selected[test] {
				t.Errorf("no suite selects %s in %s", test.name, test.file)
			}
		}
	}
}

func TestPKGNamesEndToEndAndLongPackages(t *testing.T) {
	t.Chdir(repo.Path("."))
	if got, want := e2ePackages(variables{pkg: "network stress typo"}), "test/e2e/network test/long/stress test/e2e/typo"; got != want {
		t.Errorf("the packages are %q, want %q", got, want)
	}
}

func TestNeedsAreMakeTargets(t *testing.T) {
	rules := string(must.Get(os.ReadFile(repo.Path("Makefile")))(t)) + string(must.Get(os.ReadFile("needs.mk"))(t))
	for _, s := range table(variables{flannel: "1"}) {
		for need := range strings.FieldsSeq(s.needs) {
			if !strings.Contains(rules, "\n"+need+":") {
				t.Errorf("%s needs %s, which neither the Makefile nor needs.mk has", s.name, need)
			}
		}
	}
}

func TestRUNCanNameATestThatOnlyKernelRuns(t *testing.T) {
	t.Chdir(repo.Path("."))
	for parts, wantErr := range map[string]bool{"sim kernel": false, "sim": true} {
		all := table(variables{all: parts})
		testAll, _ := all.find("test-all")
		if err := all.checkRun(testAll, "TestProbes"); (err != nil) != wantErr {
			t.Errorf("with ALL=%q: got error %v, want an error: %t", parts, err, wantErr)
		}
	}
}

// A suite with parts calls make again, so each level must keep the patterns.
func TestMakeKeepsTheAnchorsOfPatterns(t *testing.T) {
	t.Setenv("MAKEFLAGS", "")
	const pattern = `^a$|^b$`
	rules := filepath.Join(t.TempDir(), "rules.mk")
	must.Succeed(t, os.WriteFile(rules, []byte("outer: inner\n\t@make -f Makefile -f "+rules+" inner\ninner:\n\t@printenv FOCUS RUN\n"), 0o644))
	out := must.Get(exec.Command("make", "-s", "-C", repo.Path("."), "-f", "Makefile", "-f", rules, "outer", "FOCUS="+pattern, "RUN="+pattern).Output())(t)
	if got, want := string(out), strings.Repeat(pattern+"\n", 4); got != want {
		t.Errorf("the recipes got %q, want %q", got, want)
	}
}

// An empty suite would pass, and a suite without a schedule would be no make target.
func TestSuitesAreComplete(t *testing.T) {
	all := table(variables{})
	for _, s := range all {
		if s.parts == "" && (s.when == "" || len(s.steps) == 0) {
			t.Errorf("%s lacks a schedule, or runs nothing", s.name)
		}
		if (s.when == inTest || s.when == inGate) && all.budgetOf(s.name) == (budget{}) {
			t.Errorf("%s is part of the gate, and has no budget", s.name)
		}
	}
}

func TestNightlyJobsOutlastTheirSuites(t *testing.T) {
	const buildTime = 2 * time.Hour
	workflow := must.Get(os.ReadFile(repo.Path(".github/workflows/privileged.yml")))(t)
	minutes := must.Get(strconv.Atoi(string(regexp.MustCompile(`timeout-minutes: (\d+)`).FindSubmatch(workflow)[1])))(t)
	all := table(variables{})
	for _, j := range nightlyJobs(all) {
		if s, _ := all.find(j.Suite); buildTime+s.packageTimeout() > time.Duration(minutes)*time.Minute {
			t.Errorf("%s may take %s after its builds, but its job stops after %d minutes", s.name, s.packageTimeout(), minutes)
		}
	}
}
