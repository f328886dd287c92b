// Flakes looks for tests that fail only sometimes. It repeats tests in random order, without Go's test cache.
//
//	go run ./test/flakes [-resume] [-e2e LIST] PACKAGE...   # "make flakes"
//	go run ./test/flakes -recent DURATION PACKAGE...        # "make flakes-recent"
//
// It must start in the repository's root. It continues after a failure, and lists all failures again at the end.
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
