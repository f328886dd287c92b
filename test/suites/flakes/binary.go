package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/troupe-sh/troupe/test/lab/repo"
)

// A binary is a job's linked test program.
type binary struct {
	job
	path string
}

func link(ctx context.Context, j job, dir string) (binary, error) {
	b := binary{j, filepath.Join(dir, filepath.Base(j.dir)+".test")}
	args := []string{"go", "test", "-c", "-vet=off", "-o", b.path}
	if j.e2e {
		args = append(args, "-tags=integration")
	}
	if out, err := command(ctx, append(args, "./"+j.dir)).CombinedOutput(); err != nil {
		return b, fmt.Errorf("link: %w\n%s", err, out)
	}
	return b, nil
}

// run runs tests, or all if that is nil, count times in a new random order. If one fails, it keeps the output in the
// directory logs. Tests that ctx cuts short have not failed.
func (b binary) run(ctx context.Context, tests []string, count int, logs string) (durations map[string]time.Duration, err error) {
	seed := rand.Int32()
	args := []string{b.path, "-test.v", "-test.paniconexit0", "-test.timeout=30m", "-test.parallel=4"}
	args = append(args, fmt.Sprint("-test.shuffle=", seed), fmt.Sprint("-test.count=", count))
	if tests != nil {
		args = append(args, "-test.run=^("+strings.Join(tests, "|")+")$")
	}
	if b.dir == "test/sim" {
		args = append(args, "-seeds=10", "-points=10") // as in "make sim-short"
	}

	log, err := os.Create(filepath.Join(logs, fmt.Sprintf("%s.%d.log", b.name(), seed)))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	fmt.Fprintf(log, "flags: '%s'\n", strings.Join(args[1:], "' '"))
	if b.e2e {
		args = append([]string{repo.Path("test/isolate")}, args...)
	}
	c := command(ctx, args)
	c.Dir = b.dir
	c.Stdout, c.Stderr = log, log
	exit := c.Run()

	out, err := os.ReadFile(log.Name())
	if err != nil {
		return nil, err
	}
	durations, failed := parseResults(string(out))
	if exit != nil && len(failed) > 0 {
		return durations, fmt.Errorf("%s with -shuffle=%d: see %s", strings.Join(failed, ", "), seed, log.Name())
	}
	if exit != nil && ctx.Err() == nil {
		return durations, fmt.Errorf("%w with -shuffle=%d: see %s", exit, seed, log.Name())
	}
	return durations, os.Remove(log.Name())
}

// resultLine matches the result of a test or subtest in verbose output.
var resultLine = regexp.MustCompile(`(?m)^(?:    )?--- (PASS|FAIL): (\S+) \(([\d.]+s)\)$`)

// parseResults returns the duration of each top-level test, and the names of those that failed.
func parseResults(out string) (durations map[string]time.Duration, failed []string) {
	durations = map[string]time.Duration{}
	ofSubtests := map[string]time.Duration{} // a test's own duration omits its parallel subtests
	for _, match := range resultLine.FindAllStringSubmatch(out, -1) {
		test, _, isSubtest := strings.Cut(match[2], "/")
		took, _ := time.ParseDuration(match[3])
		if isSubtest {
			ofSubtests[test] += took
		} else if match[1] == "FAIL" {
			failed = append(failed, test)
		}
		durations[test] = max(durations[test], took, ofSubtests[test])
	}
	return durations, failed
}

// command returns a command that ends with ctx, together with its children.
func command(ctx context.Context, args []string) *exec.Cmd {
	c := exec.CommandContext(ctx, args[0], args[1:]...)
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	c.Cancel = func() error { return syscall.Kill(-c.Process.Pid, syscall.SIGTERM) }
	c.WaitDelay = time.Minute // for test/isolate to clean up
	return c
}
