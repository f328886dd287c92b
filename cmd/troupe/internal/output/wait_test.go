package output

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/troupe-sh/troupe/internal/safetext"
)

func TestWaits(t *testing.T) {
	pod := func(out io.Writer) func() { return Await(out, "pod %s", "web") }
	response := func(out io.Writer) func() { return AwaitIfUnexplained(out, 5*time.Second, "a response") }
	transfer := func(out io.Writer) func() { return NewProgress(out, "importing").End }
	type waits []func(io.Writer) (stop func())
	for name, c := range map[string]struct {
		waits    waits
		duration time.Duration
		want     string
	}{
		"a short wait":             {waits{pod, response, transfer}, 2 * time.Second, ""},
		"a long wait":              {waits{pod}, 40 * time.Second, "waiting for pod web (3s)\nwaiting for pod web (33s)\n"},
		"a request within a wait":  {waits{pod, response}, 10 * time.Second, "waiting for pod web (3s)\n"},
		"concurrent requests":      {waits{response, response}, 10 * time.Second, "waiting for a response (5s)\n"},
		"a transfer without bytes": {waits{transfer, response}, 7 * time.Second, "importing, 3s\n"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var log strings.Builder
			out := safetext.NewWriter(&log)
			var stops []func()
			for _, start := range c.waits {
				stops = append(stops, start(out))
			}
			time.Sleep(c.duration)
			for _, stop := range stops {
				stop()
				stop()
			}
			time.Sleep(time.Hour)
			if log.String() != c.want || explanations.Load() != 0 {
				t.Errorf("%s: printed %q and left %d waits, want %q and none", name, &log, explanations.Load(), c.want)
			}
		})
	}
}
