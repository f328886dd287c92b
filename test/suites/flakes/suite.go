package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	slowRuns  = 3
	quickRuns = 20
	// quickLimit makes a unit test quick if one of its first runs takes less.
	quickLimit = 250 * time.Millisecond
	// concurrentJobs exceeds the cores of a small machine, because many tests mostly wait.
	concurrentJobs = 5
)

// A suite repeats jobs and reports their results.
type suite struct {
	results   string    // a directory for the logs of failures, and a mark for each package that passed
	resume    bool      // skip the packages that have a mark
	lastStart time.Time // if set, nothing starts later

	mu       sync.Mutex
	out      io.Writer
	failures []error
	finished int // tests that had all their runs
}

// repeatAll repeats the packages' unit tests, and then their end-to-end tests in e2eList.
func (s *suite) repeatAll(ctx context.Context, packages []string, e2eList string) error {
	unit, err := unitJobs(packages)
	if err != nil {
		return err
	}
	e2e, err := e2eJobs(packages, e2eList)
	if err != nil {
		return err
	}
	if len(unit)+len(e2e) == 0 {
		return fmt.Errorf("no tests to repeat in %s", strings.Join(packages, " "))
	}
	if err := s.prepare(slices.Concat(unit, e2e)); err != nil {
		return err
	}
	s.run(ctx, unit)
	s.run(ctx, e2e)
	s.printf("repeated %d tests; failures: %d", s.finished, len(s.failures))
	if err := errors.Join(append(s.failures, context.Cause(ctx))...); err != nil {
		return fmt.Errorf("%w\nRESUME=1 skips the packages that passed", err)
	}
	return nil
}

// repeatRecent repeats as many of the most recently changed unit tests as limit allows.
func (s *suite) repeatRecent(ctx context.Context, packages []string, limit time.Duration) error {
	// A test that is killed cannot clean up, so the last runs get time to finish.
	s.lastStart = time.Now().Add(limit * 4 / 5)
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	jobs, err := recentJobs(packages)
	if err != nil {
		return err
	}
	if err := s.prepare(jobs); err != nil {
		return err
	}
	s.run(limited, jobs)
	changed := 0
	for _, j := range jobs {
		changed += len(j.tests)
	}
	s.printf("repeated %d of %d recently changed tests within %s; failures: %d", s.finished, changed, limit, len(s.failures))
	return errors.Join(append(s.failures, context.Cause(ctx))...)
}

// prepare creates the directory for results. Unless the suite resumes, it removes the marks of jobs.
func (s *suite) prepare(jobs []job) error {
	if !s.resume {
		for _, j := range jobs {
			if err := os.RemoveAll(s.mark(j)); err != nil {
				return err
			}
		}
	}
	return os.MkdirAll(s.results, 0o755)
}

func (s *suite) mark(j job) string { return filepath.Join(s.results, j.name()+".passed") }

// run starts jobs in their order, and waits for them.
func (s *suite) run(ctx context.Context, jobs []job) {
	var running sync.WaitGroup
	slots := make(chan struct{}, concurrentJobs)
	for _, j := range jobs {
		if _, err := os.Stat(s.mark(j)); s.resume && err == nil {
			continue
		}
		slots <- struct{}{}
		if s.stopping(ctx) {
			break
		}
		running.Go(func() {
			if err := s.runJob(ctx, j); err != nil && ctx.Err() == nil {
				s.fail(j, err)
			}
			<-slots
		})
	}
	running.Wait()
}

func (s *suite) stopping(ctx context.Context) bool {
	late := !s.lastStart.IsZero() && time.Now().After(s.lastStart)
	return late || ctx.Err() != nil
}

// runJob links a job's tests, repeats them, and records the outcome.
func (s *suite) runJob(ctx context.Context, j job) error {
	start := time.Now()
	dir, err := os.MkdirTemp("", "flakes")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	b, err := link(ctx, j, dir)
	if err != nil {
		return err
	}
	p := s.repeat(ctx, b)
	if !p.complete() {
		s.printf("stopped  %s after %d runs", j.dir, p.runs)
		return nil
	}
	s.mu.Lock()
	s.finished += p.tests
	s.mu.Unlock()
	if p.failed {
		return nil
	}
	s.printf("ok       %s: %d quick and %d slow tests in %s", j.dir, len(p.quick), p.tests-len(p.quick), time.Since(start).Round(time.Second))
	return os.WriteFile(s.mark(j), nil, 0o644)
}

// progress is how far a job has come.
type progress struct {
	runs, tests int
	quick       map[string]bool
	failed      bool
}

func (p progress) complete() bool {
	if len(p.quick) == 0 {
		return p.runs == slowRuns
	}
	return p.runs == quickRuns
}

// repeat runs all of b's tests slowRuns times, which measures them, and then only the quick ones.
func (s *suite) repeat(ctx context.Context, b binary) progress {
	p := progress{quick: map[string]bool{}}
	for !p.complete() && !s.stopping(ctx) {
		tests, count := b.tests, 1
		if p.runs >= slowRuns {
			tests = slices.Sorted(maps.Keys(p.quick))
			// A process has only one order, but a second run in it finds the state that a test leaves behind.
			count = min(2, quickRuns-p.runs)
		}
		durations, err := b.run(ctx, tests, count, s.results)
		if err != nil {
			p.failed = true
			s.fail(b.job, err)
		}
		if ctx.Err() != nil {
			break
		}
		p.runs += count
		p.tests = max(p.tests, len(durations))
		for test, took := range durations {
			if took < quickLimit && !b.e2e {
				p.quick[test] = true
			}
		}
	}
	return p
}

func (s *suite) fail(j job, err error) {
	failure := fmt.Errorf("FAIL     %s: %w", j.dir, err)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failures = append(s.failures, failure)
	fmt.Fprintln(s.out, failure)
}

func (s *suite) printf(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fmt.Fprintf(s.out, format+"\n", args...)
}
