package must_test

import (
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
)

// recorder keeps the message with which a test would have ended.
type recorder struct{ failure string }

func (*recorder) Helper()                             {}
func (r *recorder) Fatalf(format string, args ...any) { r.failure = fmt.Sprintf(format, args...) }

func TestOnlyErrorsAndTimeoutsEndATest(t *testing.T) {
	trueAfter := func(d time.Duration) func() bool {
		start := time.Now()
		return func() bool { return time.Since(start) >= d }
	}
	for name, c := range map[string]struct {
		step func(must.TB)
		want string
	}{
		"no error":              {func(t must.TB) { must.Succeed(t, nil, nil) }, ""},
		"a later error":         {func(t must.TB) { must.Succeed(t, nil, io.EOF) }, "EOF"},
		"a value with an error": {func(t must.TB) { must.Get(1, io.EOF)(t) }, "EOF"},
		"a condition in time":   {func(t must.TB) { must.Eventually(t, time.Second, "ready", trueAfter(time.Second)) }, ""},
		"a late condition":      {func(t must.TB) { must.Eventually(t, time.Second, "ready", trueAfter(time.Minute)) }, "ready: not within 1s"},
		"a failing check": {
			func(t must.TB) { must.EventuallySucceed(t, time.Second, "ready", func() error { return io.EOF }) },
			"ready: not within 1s: EOF",
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			var r recorder
			c.step(&r)
			if r.failure != c.want {
				t.Errorf("%s: got the failure %q, want %q", name, r.failure, c.want)
			}
		})
	}
}
