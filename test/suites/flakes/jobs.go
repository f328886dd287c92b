package main

import (
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// A job is the tests of one package.
type job struct {
	dir   string   // relative to the repository's root
	tests []string // nil: all
	e2e   bool
}

// name distinguishes the files of the job from those of other packages.
func (j job) name() string {
	name := strings.ReplaceAll(j.dir, "/", "_")
	if j.e2e {
		return name + ".e2e"
	}
	return name
}

// merge adds j's tests to the job of the same package, or else appends j.
func merge(jobs []job, j job) []job {
	i := slices.IndexFunc(jobs, func(other job) bool { return other.dir == j.dir })
	if i < 0 {
		return append(jobs, j)
	}
	jobs[i].tests = append(jobs[i].tests, j.tests...)
	return jobs
}

// unitJobs returns a job for each of the packages that has unit tests.
func unitJobs(packages []string) (jobs []job, err error) {
	files, err := testFiles(packages, "")
	for _, file := range files {
		jobs = merge(jobs, job{dir: path.Dir(file)})
	}
	return jobs, err
}

var listedTest = regexp.MustCompile(`(?m)^(\w+) +(Test\w+)`)

// e2eJobs returns the tests of the packages that are in a list such as test/e2e/core.txt.
func e2eJobs(packages []string, list string) (jobs []job, err error) {
	if list == "" {
		return nil, nil
	}
	text, err := os.ReadFile(list)
	if err != nil {
		return nil, err
	}
	files, err := testFiles(packages, "integration")
	if err != nil {
		return nil, err
	}
	for _, match := range listedTest.FindAllStringSubmatch(string(text), -1) {
		dir := path.Join(path.Dir(list), match[1])
		if slices.ContainsFunc(files, func(file string) bool { return path.Dir(file) == dir }) {
			jobs = merge(jobs, job{dir: dir, tests: []string{match[2]}, e2e: true})
		}
	}
	return jobs, nil
}

// testFiles returns the test files that the packages have with the given build tags.
func testFiles(packages []string, tags string) (files []string, err error) {
	const printPath = `{{$.Dir}}/{{println .}}`
	const format = `{{range .TestGoFiles}}` + printPath + `{{end}}{{range .XTestGoFiles}}` + printPath + `{{end}}`
	root, err := os.Getwd()
	if err != nil {
		return nil, err
	}
	listing, err := output("go", append([]string{"list", "-e", "-find", "-tags", tags, "-f", format}, packages...)...)
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(listing) {
		file, err := filepath.Rel(root, strings.TrimSpace(line))
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	return files, nil
}

func output(program string, args ...string) (string, error) {
	c := exec.Command(program, args...)
	c.Stderr = os.Stderr
	out, err := c.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w", program, args[0], err)
	}
	return string(out), nil
}
