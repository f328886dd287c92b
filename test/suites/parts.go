package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// A part is the record of a make target within a suite.
type part struct {
	Name    string
	Outcome outcome
	Detail  string // the commit that passed, or what the part needs
	Took    time.Duration
}

type outcome string

const (
	notRun outcome = "not run"
	passed outcome = "passed"
	failed outcome = "FAILED"
)

// runParts runs the parts of s one after another, because compilers would delay the timers of real clusters.
// It ends with the result and time of each, and fails unless all have passed.
func (r *runner) runParts(s suite) error {
	parts := r.planParts(s)
	// The record is complete from the start, so that an interrupted run keeps the earlier results.
	if err := saveParts(s.name, parts); err != nil {
		return err
	}
	commit := describeCommit()
	for i := range parts {
		if parts[i].Outcome == passed {
			continue
		}
		var err error
		parts[i], err = r.runPart(parts[i].Name, commit)
		if err := saveParts(s.name, parts); err != nil {
			return err
		}
		if errors.Is(err, errInterrupted) || (err != nil && !s.keepGoing) {
			break
		}
	}
	r.printParts(parts)
	if slices.ContainsFunc(parts, func(p part) bool { return p.Outcome != passed }) {
		return fmt.Errorf("%s did not pass. To skip the parts that passed, run the same command with RESUME=1", s.name)
	}
	return nil
}

// planParts returns the parts of s. With RESUME, those that passed in the last run keep their record.
func (r *runner) planParts(s suite) (parts []part) {
	var previous []part
	if r.resume != "" {
		previous = loadParts(s.name)
	}
	for _, name := range r.suites.partsOf(s) {
		p := part{Name: name, Outcome: notRun}
		if i := slices.IndexFunc(previous, func(p part) bool { return p.Name == name && p.Outcome == passed }); i >= 0 {
			p = previous[i]
		}
		parts = append(parts, p)
	}
	return parts
}

func (r *runner) runPart(name, commit string) (part, error) {
	fmt.Fprintln(r.out, "== make", name)
	s, _ := r.suites.find(name) // a plain make target misses nothing
	if missing := s.missing(); missing != "" {
		fmt.Fprintf(r.out, "NOT RUN: %s needs %s\n", name, missing)
		return part{Name: name, Outcome: notRun, Detail: "because it needs " + missing}, nil
	}
	began := time.Now()
	if err := r.make([]string{partVariable + "=1"}, name); err != nil {
		return part{Name: name, Outcome: failed, Took: time.Since(began)}, err
	}
	return part{Name: name, Outcome: passed, Detail: "on " + commit, Took: time.Since(began)}, nil
}

func describeCommit() string {
	out, err := exec.Command("git", "describe", "--always", "--dirty").Output()
	if err != nil {
		return "an unknown commit"
	}
	return strings.TrimSpace(string(out))
}

func (r *runner) printParts(parts []part) {
	const format = "%-16s %7s %14s %16s   %s\n"
	printRow := func(indent string, p part, b budget) {
		fmt.Fprintf(r.out, format, indent+p.Name, clock(p.Took), clock(b.fresh), clock(b.warm), strings.TrimSpace(string(p.Outcome)+" "+p.Detail))
	}
	fmt.Fprintf(r.out, "\n"+format, "part", "time", "budget: fresh", "after a change", "result")
	total, names := part{Name: "total"}, []string{}
	for _, p := range parts {
		printRow("", p, r.suites.budgetOf(p.Name))
		if p.Outcome != notRun {
			for _, inner := range loadParts(p.Name) {
				printRow("  ", inner, r.suites.budgetOf(inner.Name))
			}
		}
		total.Took += p.Took
		names = append(names, p.Name)
	}
	printRow("", total, r.suites.budgetOf(names...))
}

func clock(d time.Duration) string {
	if d == 0 {
		return "-"
	}
	seconds := int(d.Seconds())
	return fmt.Sprintf("%d:%02d", seconds/60, seconds%60)
}

func recordPath(suite string) string { return filepath.Join(resultsDir, suite+".parts") }

func saveParts(suite string, parts []part) error {
	record, err := json.MarshalIndent(parts, "", "\t")
	if err != nil {
		return err
	}
	return os.WriteFile(recordPath(suite), record, 0o644)
}

// loadParts returns the parts of a suite's last run, or nil if there is no readable record.
func loadParts(suite string) (parts []part) {
	record, err := os.ReadFile(recordPath(suite))
	if err != nil || json.Unmarshal(record, &parts) != nil {
		return nil
	}
	return parts
}
