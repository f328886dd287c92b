package lifecycle

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
)

// withTree runs body on a virtual clock with a Tree, the supervisor of the agent's background services. treeFailed
// receives the error when the supervisor gives up.
func withTree(t *testing.T, body func(t *testing.T, tree Tree, treeFailed chan error)) {
	synctest.Test(t, func(t *testing.T) {
		system, treeFailed := supervise.NewSystem(nil), make(chan error, 1)
		defer time.Sleep(time.Hour) // in virtual time: a dead letter starts a timer in protoactor, which must expire first
		defer system.Shutdown()
		tree, err := StartTree(system, slog.New(slog.DiscardHandler), func(err error) { treeFailed <- err })
		if err != nil {
			t.Fatal(err)
		}
		defer tree.Stop()
		body(t, tree, treeFailed)
		if len(treeFailed) > 0 {
			t.Error(<-treeFailed)
		}
	})
}

// The service fails after each of runTimes. The first retry is immediate, and the delay then doubles up to 10 seconds.
// The run of one minute resets it. The first 0 in want is the initial start, and the doubling begins at 1 s.
func TestErrorsAreShownAndRetriedWithBackoff(t *testing.T) {
	withTree(t, func(t *testing.T, tree Tree, _ chan error) {
		runTimes := []time.Duration{0, 0, 0, 0, 0, 0, 0, time.Minute, 0}
		var delays []time.Duration
		last := time.Now()
		stop := tree.Start(Service{Name: "port", Run: func(ctx context.Context) error {
			if delays = append(delays, time.Since(last)/time.Second); len(delays) > len(runTimes) {
				return nil
			}
			Sleep(ctx, runTimes[len(delays)-1])
			last = time.Now()
			return errors.New("in use")
		}})
		time.Sleep(20 * time.Second)
		if s, _ := tree.Actor("host/port"); s.State != supervise.Failed || s.LastFailure != "in use" || s.RetryAt.IsZero() || s.Kind != "host/port" {
			t.Errorf("between attempts: %+v, want Failed with the error and a retry time", s)
		}
		time.Sleep(time.Hour)
		if s, _ := tree.Actor("host/port"); s.State != supervise.Active || s.Restarts != len(runTimes) {
			t.Errorf("after the last attempt: %+v, want Active with one restart per failure", s)
		}
		stop()
		if want := []time.Duration{0, 0, 1, 2, 4, 8, 10, 10, 0, 1}; !slices.Equal(delays, want) {
			t.Errorf("delays of %d seconds, want %d", delays, want)
		}
	})
}

func TestRepeatedPanicsEndTheTree(t *testing.T) {
	withTree(t, func(t *testing.T, tree Tree, treeFailed chan error) {
		defer tree.Start(Service{Name: "buggy", Run: func(context.Context) error { panic("a bug") }})()
		if err := (<-treeFailed).Error(); !strings.Contains(err, "host/buggy exceeded its restart limit") || !strings.Contains(err, "a bug") {
			t.Error(err)
		}
	})
}

// "+b" means that a run of b has begun, and "-b" that it has returned. "hangs" is stopped first but returns last,
// because stop waits only for a limited time. A stopped service cannot be restarted.
func TestRunsNeverOverlapAndStopInReverseOrder(t *testing.T) {
	withTree(t, func(t *testing.T, tree Tree, _ chan error) {
		events := make(chan string, 100)
		service := func(name string, cleanup time.Duration) Service {
			return Service{Name: name, Run: func(ctx context.Context) error {
				events <- "+" + name
				<-ctx.Done()
				time.Sleep(cleanup)
				events <- "-" + name
				return ctx.Err()
			}}
		}
		expect := func(want ...string) {
			t.Helper()
			time.Sleep(time.Hour)
			var got []string
			for len(events) > 0 {
				got = append(got, <-events)
			}
			if !slices.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
		}
		restart := func() {
			if err := tree.Fail("host/b"); err != nil {
				t.Fatal(err)
			}
		}
		stop := tree.Start(service("a", 0), service("b", time.Second), service("hangs", time.Minute))
		for range 3 {
			<-events
		}
		restart()
		expect("-b", "+b")
		stop()
		expect("-b", "-a", "-hangs")
		restart()
		expect()
	})
}
