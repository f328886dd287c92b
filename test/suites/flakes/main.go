// Flakes looks for tests that fail only sometimes. It repeats tests in random order, without Go's test cache.
//
//	go run ./test/suites/flakes [-resume] [-e2e LIST] PACKAGE...   # "make flakes"
//	go run ./test/suites/flakes -recent DURATION PACKAGE...        # "make flakes-recent"
//
// The first form runs every unit test, the short simulation and the listed end-to-end tests three times, beside a busy
// process. Unit tests that took less than a quarter of a second run 20 times. Unit tests need no root.
//
// The second form repeats only changed unit tests: first the uncommitted ones, then those of the last 30 commits that
// changed tests, newest first. It reports what it covered, and running out of time is not a failure.
//
// Flakes must start in the repository's root. It continues after a failure, and ends with the failed tests, each with
// its shuffle seed and the path of a log. The log's first line has the flags with which "go test" repeats that order.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	resume := flag.Bool("resume", false, "skip the packages that have passed")
	e2eList := flag.String("e2e", "", "also repeat the end-to-end tests that this `file` lists")
	recent := flag.Duration("recent", 0, "repeat only the most recently changed unit tests, for at most this long")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	var err error
	if *recent > 0 {
		s := &suite{out: os.Stdout, results: ".cache/results/flakes-recent"}
		err = s.repeatRecent(ctx, flag.Args(), *recent)
	} else {
		go keepBusy(ctx)
		s := &suite{out: os.Stdout, results: ".cache/results/flakes", resume: *resume}
		err = s.repeatAll(ctx, flag.Args(), *e2eList)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// keepBusy competes with the tests for a CPU, which varies their timing.
func keepBusy(ctx context.Context) {
	for ctx.Err() == nil {
	}
}
