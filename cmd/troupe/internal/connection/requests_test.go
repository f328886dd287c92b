package connection

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// The agent responds after ten seconds.
func TestASlowGRPCRequest(t *testing.T) {
	const waiting = "waiting for a response from unix://s (5s)\n"
	for name, c := range map[string]struct {
		report           bool
		timeout          time.Duration
		wantErr, wantLog string
	}{
		"of Troupe's command":  {true, 0, "<nil>", waiting},
		"of kubectl's command": {false, 0, "<nil>", ""},
		"with a long timeout":  {true, time.Minute, "<nil>", waiting},
		"with a short timeout": {true, 2 * time.Second, "no response from unix://s within the --request-timeout of 2s", ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			var log strings.Builder
			a := &Agent{Socket: "s", ReportSlowRequests: c.report, errOut: &log}
			err := a.interceptor(c.timeout)(t.Context(), "method", func(ctx context.Context) error {
				select {
				case <-ctx.Done():
					return ctx.Err()
				case <-time.After(10 * time.Second):
					return nil
				}
			})
			if fmt.Sprint(err) != c.wantErr || log.String() != c.wantLog {
				t.Errorf("%s: returned %v and printed %q, want %s and %q", name, err, &log, c.wantErr, c.wantLog)
			}
		})
	}
}
