package step_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
)

// fixture is an actor that runs the functions that a test tells it, and records events with their virtual time.
type fixture struct {
	*actortest.Kit
	t      *testing.T
	work   mailbox.Work
	began  time.Time
	events []string
}

func (f *fixture) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case func(actor.Context):
		m(ctx)
	case step.Continuation:
		m.Run(ctx)
	case *actor.Stopping, *actor.Restarting:
		f.work.Cancel()
	}
}

func run(t *testing.T, body func(*fixture)) {
	f := &fixture{t: t}
	producer := func() actor.Actor {
		f.work = mailbox.Real().New()
		return f
	}
	actortest.Run(t, producer, func(k *actortest.Kit) {
		f.Kit, f.began = k, time.Now()
		k.Start()
		body(f)
	})
}

func (f *fixture) record(event any) {
	f.events = append(f.events, fmt.Sprint(time.Since(f.began), " ", event))
}

func (f *fixture) recorder(event string) func(actor.Context) {
	return func(actor.Context) { f.record(event) }
}

// expect lets an hour pass, and compares all events.
func (f *fixture) expect(want ...string) {
	f.t.Helper()
	f.Advance(time.Hour)
	if !slices.Equal(f.events, want) {
		f.t.Errorf("got the events %q, want %q", f.events, want)
	}
}

func (f *fixture) status() supervise.Status {
	all := f.Actors()
	return all[slices.IndexFunc(all, func(s supervise.Status) bool { return s.Path == actortest.Path })]
}

// slowToCancel returns one second after its context is done.
func slowToCancel(c context.Context) error {
	<-c.Done()
	time.Sleep(time.Second)
	return c.Err()
}

func TestAContinuationGetsTheCallsResults(t *testing.T) {
	run(t, func(f *fixture) {
		count := func(c context.Context) (int, error) {
			time.Sleep(time.Minute)
			return 7, c.Err()
		}
		f.Tell(func(ctx actor.Context) {
			step.Call(ctx, f.work, "count", step.Stream, count, func(_ actor.Context, n int, err error) { f.record(fmt.Sprint(n, err)) })
		})
		f.expect("1m0s 7 <nil>")
	})
}

func TestAnOverdueCallContinuesOnlyOnceItHasReturned(t *testing.T) {
	run(t, func(f *fixture) {
		f.Tell(func(ctx actor.Context) {
			step.Do(ctx, f.work, "hang", step.CancelAfter(5*time.Second), slowToCancel, func(_ actor.Context, err error) { f.record(err) })
		})
		f.expect("6s context deadline exceeded")
	})
}

func TestStepsAreListedByNameAndDroppedByARestart(t *testing.T) {
	run(t, func(f *fixture) {
		f.Tell(func(ctx actor.Context) {
			step.Do(ctx, f.work, "pull image", step.ReportSilence(10*time.Minute), slowToCancel, func(_ actor.Context, err error) { f.record(err) })
			step.After(ctx, f.work, "retry", time.Minute, f.recorder("retry"))
		})
		if p := f.status().Pending; len(p) != 2 || p[0].What != "pull image" || p[1].What != "retry" {
			t.Errorf("got the pending steps %v, want pull image and retry", p)
		}
		f.Crash()
		f.expect()
	})
}

func TestAFailureNamesItsStep(t *testing.T) {
	run(t, func(f *fixture) {
		f.Expect(actortest.Path)
		f.Tell(func(ctx actor.Context) {
			step.After(ctx, f.work, "retry", time.Second, func(actor.Context) { panic("a bug") })
		})
		f.Advance(time.Minute)
		if got := f.status().LastMessage; got != "retry" {
			t.Errorf("the actor failed in %q, want retry", got)
		}
	})
}

func TestAReplacedTimerDoesNotRunFromTheMailbox(t *testing.T) {
	run(t, func(f *fixture) {
		var timer step.Timer
		f.Tell(func(ctx actor.Context) {
			timer.Set(ctx, f.work, "retry", time.Second, f.recorder("replaced"))
			time.Sleep(2 * time.Second) // the timer fires while the actor is busy
			f.record(timer.Pending())
			timer.Set(ctx, f.work, "retry", time.Second, func(actor.Context) { f.record(timer.Pending()) })
		})
		f.expect("2s true", "3s false")
	})
}

func TestEachKeyHasItsOwnTimer(t *testing.T) {
	run(t, func(f *fixture) {
		var timers step.Timers[string]
		f.Tell(func(ctx actor.Context) {
			for _, key := range []string{"kept", "postponed", "stopped"} {
				timers.Set(ctx, f.work, key, "retry", time.Second, f.recorder(key))
			}
			timers.Set(ctx, f.work, "postponed", "retry", time.Minute, f.recorder("postponed"))
			timers.Stop("stopped")
		})
		f.expect("1s kept", "1m0s postponed")
	})
}

// Each pass takes 10 s, and the first begins at 0. Retries wait from 20 s to 30 s. All times are in seconds.
func TestSyncSchedulesPasses(t *testing.T) {
	for _, c := range []struct {
		name             string
		debounce, poll   time.Duration
		requests, starts []int // when Request and Start are called
		failing          []int // the passes that fail, by their beginning
		want             []int // when the passes begin, up to 130 s
	}{
		{name: "no request", want: []int{0}},
		{name: "requests share a pass", debounce: 5 * time.Second, requests: []int{20, 23}, want: []int{0, 25}},
		{name: "requests wait for the running pass", debounce: 5 * time.Second, requests: []int{2, 3}, want: []int{0, 15}},
		{name: "no debounce", requests: []int{2, 30}, want: []int{0, 10, 30}},
		{name: "Start skips the debounce", debounce: 5 * time.Second, requests: []int{20}, starts: []int{21}, want: []int{0, 21}},
		{name: "Start waits for the running pass", starts: []int{2}, want: []int{0, 10}},
		{name: "a request replaces the poll", poll: time.Minute, requests: []int{20}, want: []int{0, 20, 90}},
		{name: "the backoff grows to its limit", failing: []int{0, 30, 70}, want: []int{0, 30, 70, 110}},
		{name: "a success resets the backoff", failing: []int{0, 50}, requests: []int{50}, want: []int{0, 30, 50, 80}},
		{name: "a request during a failing pass waits", failing: []int{0}, requests: []int{2}, want: []int{0, 30}},
		{name: "a later request replaces the retry", failing: []int{0}, requests: []int{2, 12}, want: []int{0, 12}},
	} {
		t.Run(c.name, func(t *testing.T) {
			run(t, func(f *fixture) {
				var got []int
				sync := step.Sync{Work: f.work, Name: "sync", Debounce: c.debounce, RetryMin: 20 * time.Second, RetryMax: 30 * time.Second}
				sync.Pass = func(ctx actor.Context) {
					began := int(time.Since(f.began).Seconds())
					got = append(got, began)
					step.After(ctx, f.work, "pass", 10*time.Second, func(ctx actor.Context) {
						if slices.Contains(c.failing, began) {
							sync.Failed(ctx)
						} else {
							sync.Done(ctx, c.poll)
						}
					})
				}
				f.Tell(sync.Start)
				for second := range 130 {
					if slices.Contains(c.requests, second) {
						f.Tell(sync.Request)
					}
					if slices.Contains(c.starts, second) {
						f.Tell(sync.Start)
					}
					f.Advance(time.Second)
				}
				if !slices.Equal(got, c.want) {
					t.Errorf("passes began at %v, want %v", got, c.want)
				}
			})
		})
	}
}
