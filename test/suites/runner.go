package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
)

// resultsDir has the output of each "go test" as JSON, the records of parts, and the suites' logs.
const resultsDir = ".cache/results"

var errInterrupted = errors.New("interrupted")

// A runner runs suites in the current directory.
type runner struct {
	variables
	suites     suites
	out        io.Writer
	interrupts chan os.Signal // never read, so that it stays non-empty after an interrupt
}

// run builds the needs of a suite, and runs its steps or parts.
func (r *runner) run(name string) error {
	s, ok := r.suites.find(name)
	if !ok {
		return fmt.Errorf(`there is no suite %q: "make help" lists them`, name)
	}
	if missing := s.missing(); missing != "" {
		return fmt.Errorf("NOT RUN: %s needs %s", name, missing)
	}
	if !r.isPart { // RUN need not match in every part
		if err := r.suites.checkRun(s, r.variables.run); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(resultsDir, 0o755); err != nil {
		return err
	}
	if s.needs != "" {
		if err := r.make(s.env, strings.Fields(s.needs)...); err != nil {
			return fmt.Errorf("NOT RUN: the needs of %s failed: %w", name, err)
		}
	}
	if s.parts != "" {
		return r.runParts(s)
	}
	for _, step := range s.steps {
		if err := step.run(r, s); err != nil {
			return fmt.Errorf("%s failed: %w", name, err)
		}
	}
	return nil
}

func (r *runner) make(env []string, targets ...string) error {
	return r.execute(env, append([]string{"make", "--no-print-directory"}, targets...))
}

// execute runs a program with additional environment variables.
func (r *runner) execute(env, args []string) error {
	c := exec.Command(args[0], args[1:]...)
	c.Env = append(os.Environ(), env...)
	c.Stdin, c.Stdout, c.Stderr = os.Stdin, r.out, os.Stderr
	err := c.Run()
	if len(r.interrupts) > 0 {
		return errInterrupted
	}
	return err
}
