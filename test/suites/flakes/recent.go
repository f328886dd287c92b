package main

import (
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
)

// recentCommits is how many of the commits that changed tests count as recent.
const recentCommits = "30"

// testDeclaration matches in a source file, and in the new side of a patch.
var testDeclaration = regexp.MustCompile(`(?m)^[ +]?func ((?:Test|Fuzz|Example)\w*)\(`)

// An edit is what a commit, or the working tree, changes in one file.
type edit struct {
	file  string
	patch string // contains the changed functions whole
}

// recentJobs returns the changed unit tests of the packages, newest first, as one job per commit and package.
func recentJobs(packages []string) (jobs []job, err error) {
	unitFiles, err := testFiles(packages, "")
	if err != nil {
		return nil, err
	}
	commits, err := recentEdits()
	if err != nil {
		return nil, err
	}
	type testID struct{ file, name string }
	seen := map[testID]bool{}
	for _, edits := range commits {
		var ofCommit []job
		for _, e := range edits {
			if !slices.Contains(unitFiles, e.file) {
				continue
			}
			tests, err := e.tests()
			if err != nil {
				return nil, err
			}
			for _, test := range tests {
				if id := (testID{e.file, test}); !seen[id] {
					seen[id] = true
					ofCommit = merge(ofCommit, job{dir: path.Dir(e.file), tests: []string{test}})
				}
			}
		}
		jobs = append(jobs, ofCommit...)
	}
	return jobs, nil
}

// tests returns the changed tests that still exist. If only helpers have changed, it returns all tests of the file.
func (e edit) tests() ([]string, error) {
	source, err := os.ReadFile(e.file)
	if err != nil {
		return nil, err
	}
	existing, changed := testsIn(string(source)), testsIn(e.patch)
	if len(changed) == 0 {
		return existing, nil
	}
	return slices.DeleteFunc(existing, func(test string) bool { return !slices.Contains(changed, test) }), nil
}

func testsIn(text string) (names []string) {
	for _, match := range testDeclaration.FindAllStringSubmatch(text, -1) {
		if match[1] != "TestMain" {
			names = append(names, match[1])
		}
	}
	return names
}

// recentEdits returns the edits of the working tree, and then those of each recent commit. The oldest commit of a
// shallow clone adds every file.
func recentEdits() ([][]edit, error) {
	untracked, err := output("git", "ls-files", "--others", "--exclude-standard", "*_test.go")
	if err != nil {
		return nil, err
	}
	uncommitted, err := patches("diff", "HEAD")
	if err != nil {
		return nil, err
	}
	history, err := patches("log", "--root", "--format=%x00", "--max-count", recentCommits)
	if err != nil {
		return nil, err
	}
	workingTree := parseEdits(uncommitted)
	for file := range strings.FieldsSeq(untracked) {
		workingTree = append(workingTree, edit{file: file})
	}
	commits := [][]edit{workingTree}
	for commit := range strings.SplitSeq(history, "\x00") {
		commits = append(commits, parseEdits(commit))
	}
	return commits, nil
}

// patches runs a git command that prints the changes of test files.
func patches(args ...string) (string, error) {
	format := []string{"--unified=0", "--function-context", "--no-prefix", "--no-color", "--no-ext-diff"}
	return output("git", slices.Concat(args, format, []string{"--", "*_test.go"})...)
}

func parseEdits(diff string) (edits []edit) {
	for _, section := range strings.Split(diff, "\n+++ ")[1:] {
		file, patch, _ := strings.Cut(section, "\n")
		edits = append(edits, edit{file, patch})
	}
	return edits
}
