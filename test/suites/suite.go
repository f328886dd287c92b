package main

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// A suite is a row of the table, and a make target.
type suite struct {
	name    string
	when    schedule
	purpose string
	usage   string // the variables that the suite reads, besides RUN and TESTFLAGS
	doc     string // the file that describes the suite, if there is one

	needs      string // make targets that install or build what the suite runs; see needs.mk
	micromamba bool   // the needs install programs from conda-forge
	input      input
	env        []string // for the needs and the steps

	timeout time.Duration // for each package of the goTest steps, or as a command's flag; 0: defaultTimeout
	steps   []step        // run in order, until one fails

	// A suite without steps runs other make targets: first its parts, and then the suites whose schedule is includes.
	parts     string
	includes  schedule
	keepGoing bool // after a part has failed
}

const (
	defaultTimeout = 30 * time.Minute
	noTimeout      = time.Duration(-1)
)

// A schedule says when a suite runs without being named.
type schedule string

const (
	inTest    schedule = "make test"
	inGate    schedule = "gate"
	inTestAll schedule = "make test-all"
	onRequest schedule = "on request"
)

// An input is a directory that is not part of the repository, and that the user names in a variable.
type input struct{ variable, directory string }

// A step is a goTest or a command.
type step interface {
	run(*runner, suite) error
}

// A command is a program with its arguments.
type command []string

func (c command) run(r *runner, s suite) error { return r.execute(s.env, withoutEmptyFlags(c)) }

// withoutEmptyFlags drops arguments such as "-focus=", so that an unset variable leaves a flag at its default.
func withoutEmptyFlags(args []string) []string {
	return slices.DeleteFunc(slices.Clone(args), func(arg string) bool {
		name, value, hasValue := strings.Cut(arg, "=")
		return strings.HasPrefix(name, "-") && hasValue && value == ""
	})
}

// missing returns what the user must supply before s can run, or "" if s can run.
func (s suite) missing() string {
	if _, err := exec.LookPath("micromamba"); s.micromamba && err != nil {
		return "micromamba on the PATH"
	}
	if s.input.variable != "" && !isDirectory(s.input.directory) {
		return fmt.Sprintf("%s=DIRECTORY; see %s", s.input.variable, s.doc)
	}
	return ""
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// goTests returns the steps of s that run "go test".
func goTests(s suite) (found []goTest) {
	for _, step := range s.steps {
		if g, ok := step.(goTest); ok {
			found = append(found, g)
		}
	}
	return found
}

func (s suite) packageTimeout() time.Duration { return cmp.Or(s.timeout, defaultTimeout) }

// suites is the table.
type suites []suite

func (all suites) find(name string) (suite, bool) {
	i := slices.IndexFunc(all, func(s suite) bool { return s.name == name })
	if i < 0 {
		return suite{}, false
	}
	return all[i], true
}

// scheduled returns the names of the suites that have the schedule when.
func (all suites) scheduled(when schedule) (names []string) {
	for _, s := range all {
		if s.when == when {
			names = append(names, s.name)
		}
	}
	return names
}

// partsOf returns the make targets that s consists of.
func (all suites) partsOf(s suite) []string {
	parts := strings.Fields(s.parts)
	if s.includes != "" {
		parts = append(parts, all.scheduled(s.includes)...)
	}
	return parts
}

// A job is an entry of the matrix in .github/workflows/nightly.yml.
type job struct {
	Suite      string `json:"suite"`
	Micromamba bool   `json:"micromamba"`
}

// nightlyJobs returns the parts of "make test-all", except those whose input the workflow does not have.
func nightlyJobs(all suites) (jobs []job) {
	testAll, _ := all.find("test-all")
	for _, name := range all.partsOf(testAll) {
		if s, _ := all.find(name); s.input.variable == "" {
			jobs = append(jobs, job{name, s.micromamba})
		}
	}
	return jobs
}
