package step_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/internal/progress"
)

// blocksFor returns a call that ignores its context for d, like a system call.
func blocksFor(d time.Duration) func(context.Context) error {
	return func(c context.Context) error {
		time.Sleep(d)
		return c.Err()
	}
}

func untilCancelled(c context.Context) error {
	<-c.Done()
	return c.Err()
}

// transfer makes progress for ten minutes, and none for two more.
func transfer(c context.Context) error {
	for range 24 {
		time.Sleep(25 * time.Second)
		progress.Report(c)
	}
	return blocksFor(2 * time.Minute)(c)
}

func TestDeadlines(t *testing.T) {
	for _, c := range []struct {
		name     string
		deadline step.Deadline
		call     func(context.Context) error
		result   string
		reports  []string // the call's ages
	}{
		{"in time", step.CancelAfter(time.Minute), blocksFor(time.Second), "1s <nil>", nil},
		{"cancelled", step.CancelAfter(time.Minute), untilCancelled, "1m0s context deadline exceeded", []string{"1m0s"}},
		{"an ordinary timeout", step.TryFor(time.Second), untilCancelled, "1s context deadline exceeded", nil},
		{"an ignored timeout", step.TryFor(time.Second), blocksFor(2 * time.Minute), "2m0s context deadline exceeded", []string{"1m1s"}},
		{"only reported", step.ReportAfter(time.Minute), blocksFor(40 * time.Minute), "40m0s <nil>", []string{"1m0s", "31m0s"}},
		{"silent after progress", step.ReportSilence(time.Minute), transfer, "12m0s <nil>", []string{"11m0s"}},
		{"a stream", step.Stream, blocksFor(40 * time.Minute), "40m0s <nil>", nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.Play("reporter", nil)
				f.Root().ActorSystem().EventStream.Subscribe(func(event any) {
					if call, ok := event.(mailbox.Call); ok {
						f.Root().Send(f.PID("reporter"), call)
					}
				})
				f.Tell(func(ctx actor.Context) {
					step.Do(ctx, f.work, "work", c.deadline, c.call, func(_ actor.Context, err error) { f.record(err) })
				})
				if listed, want := f.status().OldestCall != nil, c.deadline != step.Stream; listed != want {
					t.Errorf("the call is listed: %t, want %t", listed, want)
				}
				f.expect(c.result)
				var reports []string
				for _, m := range f.Messages("reporter") {
					reports = append(reports, m.(mailbox.Call).Age.String())
				}
				if !slices.Equal(reports, c.reports) {
					t.Errorf("the call was reported after %v, want %v", reports, c.reports)
				}
				if left := supervise.Calls(f.Root().ActorSystem()); len(left) > 0 {
					t.Errorf("got the calls %+v, want none", left)
				}
			})
		})
	}
}

func TestARestartedActorWaitsForItsPredecessorsCall(t *testing.T) {
	run(t, func(f *fixture) {
		deadline := step.ReportAfter(time.Minute)
		start := func(name string, deadline step.Deadline, takes time.Duration, event string) {
			f.Tell(func(ctx actor.Context) {
				step.Do(ctx, f.work, name, deadline, blocksFor(takes), func(actor.Context, error) { f.record(event) })
			})
		}
		start("mount", deadline.OnPod("a"), 10*time.Minute, "the first attempt")
		f.Crash()
		start("mount", deadline.OnPod("a"), time.Second, "the retry")
		start("mount", deadline.OnPod("b"), time.Second, "another pod")
		start("list", deadline.OnPod("a"), 2*time.Second, "another call")
		f.expect("1s another pod", "2s another call", "10m1s the retry")
	})
}

func TestACallThatIsCancelledWhileItWaitsNeverRuns(t *testing.T) {
	run(t, func(f *fixture) {
		start := func(call func(context.Context) error) {
			f.Tell(func(ctx actor.Context) {
				step.Do(ctx, f.work, "mount", step.ReportAfter(time.Minute), call, func(_ actor.Context, err error) { f.record(err) })
			})
		}
		start(blocksFor(10 * time.Minute))
		f.Crash()
		start(func(context.Context) error {
			t.Error("the cancelled call ran")
			return nil
		})
		f.Crash()
		start(blocksFor(time.Second))
		f.expect("10m1s <nil>")
	})
}
