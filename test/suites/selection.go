package main

import (
	"cmp"
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
)

// A selection is what a goTest passes to "go test".
type selection struct {
	packages []string
	pattern  string // for -run; empty: all tests
	noMatch  bool   // RUN matches no test of the packages
}

// selection resolves the packages and tests of g. A non-empty run replaces the choice of tests.
func (g goTest) selection(all suites, run string) (selection, error) {
	s, err := g.defaultSelection(all)
	switch {
	case err != nil:
		return s, err
	case len(s.packages) == 0:
		return s, fmt.Errorf("no package with tests matches %q", cmp.Or(g.list, g.packages))
	case run == "":
		return s, nil
	}
	matching, err := packagesWithMatch(s.packages, g.tags+onlyIf(g.race, ",race"), run)
	if len(matching) == 0 {
		return selection{packages: s.packages, pattern: run, noMatch: true}, err
	}
	return selection{packages: matching, pattern: run}, nil
}

// checkRun fails if run matches no Go test of s and its parts, because "go test" would then pass.
// The pattern "^$" selects no test on purpose, as for benchmarks.
func (all suites) checkRun(s suite, run string) error {
	steps := all.goTestsOf(s)
	ownMatching := len(steps) == 0 || slices.Contains(all.partsOf(s), "kernel") // test/long/kernel/run checks RUN
	if run == "" || run == "^$" || ownMatching {
		return nil
	}
	for _, g := range steps {
		if selected, err := g.selection(all, run); err != nil || !selected.noMatch {
			return nil // the step reports its error when it runs
		}
	}
	return fmt.Errorf("NOT RUN: RUN=%q matches no test of %s", run, s.name)
}

// goTestsOf returns the goTest steps of s and of its parts.
func (all suites) goTestsOf(s suite) []goTest {
	found := goTests(s)
	for _, name := range all.partsOf(s) {
		part, _ := all.find(name) // a plain make target has no steps
		found = append(found, all.goTestsOf(part)...)
	}
	return found
}

func (g goTest) defaultSelection(all suites) (selection, error) {
	if g.list != "" {
		return listedTests(g.list)
	}
	packages, err := g.expandPackages(all)
	if err != nil || !g.taggedOnly && g.files == "" {
		return selection{packages: packages, pattern: g.pattern}, err
	}
	var names []string
	for _, dir := range packages {
		tests, err := g.taggedTests(dir)
		if err != nil {
			return selection{}, err
		}
		for _, test := range tests {
			if g.taggedOnly || matchesGlob(g.files, test.file) {
				names = append(names, test.name)
			}
		}
	}
	return selection{packages: packages, pattern: cmp.Or(exactly(names), "^$")}, nil
}

// expandPackages replaces the wildcards in g.packages.
func (g goTest) expandPackages(all suites) (packages []string, err error) {
	dirs, err := moduleDirs()
	if err != nil {
		return nil, err
	}
	except := append(strings.Fields(g.except), all.dedicatedPackages(g.tags)...)
	for pattern := range strings.FieldsSeq(g.packages) {
		if !strings.HasSuffix(pattern, "...") {
			packages = append(packages, path.Clean(pattern))
			continue
		}
		for _, dir := range dirs {
			if !matchesPackage(dir, pattern) || matchesPackage(dir, except...) || slices.Contains(packages, dir) {
				continue
			}
			if wanted, err := g.wildcardWants(dir); err != nil {
				return nil, err
			} else if wanted {
				packages = append(packages, dir)
			}
		}
	}
	return packages, nil
}

func (g goTest) wildcardWants(dir string) (bool, error) {
	if g.privileged() {
		tests, err := g.taggedTests(dir)
		return len(tests) > 0, err
	}
	files, err := goFiles(dir, g.tags)
	if err != nil || !g.concurrentOnly {
		return len(files) > 0, err
	}
	return anyConcurrent(files)
}

// taggedTests returns the tests in dir that need the last of g's tags.
func (g goTest) taggedTests(dir string) ([]testFunc, error) {
	otherTags := g.tags[:max(strings.LastIndex(g.tags, ","), 0)]
	without, err := goFiles(dir, otherTags)
	if err != nil {
		return nil, err
	}
	tests, err := testsIn(dir, g.tags)
	return slices.DeleteFunc(tests, func(test testFunc) bool { return slices.Contains(without, test.file) }), err
}

func (all suites) dedicatedPackages(tags string) (packages []string) {
	for _, s := range all {
		for _, g := range goTests(s) {
			if g.dedicated && g.tags == tags {
				packages = append(packages, strings.Fields(g.packages)...)
			}
		}
	}
	return packages
}

// matchesPackage reports whether one of the patterns is dir, or a wildcard that includes dir.
func matchesPackage(dir string, patterns ...string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		prefix, isWildcard := strings.CutSuffix(path.Clean(pattern), "...")
		return dir == pattern || isWildcard && strings.HasPrefix(dir+"/", prefix)
	})
}

func matchesGlob(globs, file string) bool {
	return slices.ContainsFunc(strings.Fields(globs), func(glob string) bool {
		ok, _ := path.Match(glob, file) // a malformed glob matches nothing
		return ok
	})
}

// listedTests reads a file whose lines start with a test's package, relative to the file, and its name.
func listedTests(file string) (s selection, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return s, err
	}
	var names []string
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line)
		if len(fields) < 2 || strings.HasPrefix(line, "#") {
			continue
		}
		if dir := path.Join(path.Dir(file), fields[0]); !slices.Contains(s.packages, dir) {
			s.packages = append(s.packages, dir)
		}
		names = append(names, fields[1])
	}
	s.pattern = exactly(names)
	return s, nil
}

// packagesWithMatch returns the packages in which the -run pattern selects a test, which saves linking the others.
// It returns all packages if it cannot tell, and so leaves the verdict to "go test".
func packagesWithMatch(packages []string, tags, pattern string) ([]string, error) {
	topLevel, subtests, _ := strings.Cut(pattern, "/")
	selects, err := regexp.Compile(topLevel)
	if err != nil || strings.Contains(subtests, "|") { // as in TestA/x|TestB
		return packages, nil
	}
	var matching []string
	for _, dir := range packages {
		tests, err := testsIn(dir, tags)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(tests, func(test testFunc) bool { return selects.MatchString(test.name) }) {
			matching = append(matching, dir)
		}
	}
	return matching, nil
}

// exactly returns the pattern that matches only names, or "" if there are none.
func exactly(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return "^(" + strings.Join(names, "|") + ")$"
}
