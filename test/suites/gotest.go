package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// A goTest is one run of "go test". RUN replaces its choice of tests, and TESTFLAGS overrides its flags.
type goTest struct {
	results string // names the file in resultsDir; default: the suite's name

	// packages are directories in the order in which they start. "..." and "DIR/..." add the remaining ones.
	packages string
	// except are packages that the wildcards leave out.
	except string
	// dedicated leaves the packages out of the wildcards of other steps that have the same tags.
	dedicated bool
	// concurrentOnly limits the wildcards to packages that share memory between goroutines.
	concurrentOnly bool
	// tags are build tags. With "integration", the tests are privileged, and the wildcards match only the
	// packages that have a test which needs the last tag.
	tags string

	// At most one of these selects tests. The default is all tests of the packages.
	pattern    string // for -run
	taggedOnly bool   // the tests that need the last tag
	files      string // the tests of the files that match these globs
	list       string // a file such as core.txt, which also replaces packages

	skip     []string
	flags    string   // of "go test"
	args     []string // of the test binaries
	race     bool
	uncached bool // privileged tests always are, because Go's test cache cannot see the kernel or installed programs
	verbose  bool // print the output while the tests run
}

const (
	integration = "integration"
	long        = "integration,long"
)

const gotestsum = ".cache/tools/gotestsum"

// buildGotestsum replaces "go tool", which ignores the build flags in GOFLAGS and so compiles the standard library again.
var buildGotestsum = []string{"go", "build", "-modfile=tools/go.mod", "-o", gotestsum, "gotest.tools/gotestsum"}

func (g goTest) privileged() bool { return strings.HasPrefix(g.tags, integration) }

func (g goTest) run(r *runner, s suite) error {
	flags, err := g.arguments(r, s)
	if err != nil {
		return err
	}
	results := filepath.Join(resultsDir, cmp.Or(g.results, s.name)+".json")
	if err := os.RemoveAll(results); err != nil {
		return err
	}
	format := []string{"--format", "pkgname", "--format-hide-empty-pkg"}
	if g.verbose {
		format = []string{"--format", "standard-verbose"}
	}
	// test/isolate unsets GOGC, so real agents run with the default.
	env := append([]string{fastCompiler}, s.env...)
	if g.race {
		// A race-enabled process sleeps for a second when it exits, and tests start many.
		env = append(env, "CGO_ENABLED=1", "GORACE=atexit_sleep_ms=0")
	}
	if err := r.execute([]string{fastCompiler}, buildGotestsum); err != nil {
		return fmt.Errorf("build gotestsum: %w", err)
	}
	err = r.execute(env, slices.Concat([]string{gotestsum, "--jsonfile", results}, format, []string{"--"}, flags))
	for _, line := range summary(results) {
		fmt.Fprintln(r.out, line)
	}
	return err
}

// arguments returns what follows "go test".
func (g goTest) arguments(r *runner, s suite) ([]string, error) {
	selected, err := g.selection(r.suites, r.variables.run)
	if err != nil {
		return nil, err
	}
	testFlags, err := shellWords(r.testFlags)
	if err != nil {
		return nil, fmt.Errorf("TESTFLAGS: %w", err)
	}
	flags := []string{
		"-vet=off", // "make check" runs it
		"-timeout=" + max(s.packageTimeout(), 0).String(), // noTimeout becomes 0, which disables it
		"-tags=" + g.tags, "-run=" + selected.pattern, "-skip=" + onlyIf(r.variables.run == "", exactly(g.skip)),
	}
	if g.race {
		flags = append(flags, "-race")
	}
	if g.uncached || g.privileged() {
		flags = append(flags, "-count=1")
	}
	if g.privileged() {
		flags = append(flags, isolated())
	}
	flags = slices.Concat(withoutEmptyFlags(flags), strings.Fields(g.flags), testFlags)
	for _, dir := range selected.packages {
		flags = append(flags, "./"+dir)
	}
	if args := withoutEmptyFlags(g.args); len(args) > 0 {
		flags = append(append(flags, "-args"), args...)
	}
	return flags, nil
}

// isolated returns the flag that makes the go command run a program through test/isolate.
func isolated() string { return fmt.Sprintf("-exec='%s'", absolute("test/isolate")) }

// absolute returns the absolute form of path. Without a working directory, it leaves the error to the path's user.
func absolute(path string) string {
	dir, _ := os.Getwd()
	return filepath.Join(dir, path)
}

// shellWords splits text as the shell splits a command line, so that it can contain quotes.
func shellWords(text string) ([]string, error) {
	if strings.TrimSpace(text) == "" {
		return nil, nil
	}
	out, err := exec.Command("bash", "-c", `printf '%s\0' `+text).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return nil, errors.New(strings.TrimSpace(string(exit.Stderr)))
	}
	return strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00"), err
}

// summaryMark precedes what a test has passed to harness.Summarize.
const summaryMark = "summary: "

// summary returns the sorted summary lines in the JSON output of "go test", as far as that is readable.
func summary(results string) (lines []string) {
	file, err := os.Open(results)
	if err != nil {
		return nil
	}
	defer file.Close()
	for events := json.NewDecoder(file); ; {
		var event struct{ Output string }
		if events.Decode(&event) != nil {
			return slices.Sorted(slices.Values(lines))
		}
		if _, line, ok := strings.Cut(event.Output, ": "+summaryMark); ok {
			lines = append(lines, strings.TrimSpace(line))
		}
	}
}
