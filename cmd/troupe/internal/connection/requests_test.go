package connection

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/troupe-sh/troupe/messages"
)

// The agent responds after ten seconds.
func TestASlowGRPCRequest(t *testing.T) {
	const waiting = "waiting for a response from unix://s (5s)\n"
	for name, c := range map[string]struct {
		method           string
		report           bool
		timeout          time.Duration
		wantErr, wantLog string
	}{
		"of Troupe's command":  {"Get", true, 0, "<nil>", waiting},
		"of kubectl's command": {"Get", false, 0, "<nil>", ""},
		"with a long timeout":  {"Get", true, time.Minute, "<nil>", waiting},
		"with a short timeout": {"Get", true, 2 * time.Second, "no response from unix://s within the --request-timeout of 2s", ""},
		"that restores images": {messages.Disks_RestoreImages_FullMethodName, true, 2 * time.Second, "<nil>", waiting},
	} {
		synctest.Test(t, func(t *testing.T) {
			var log strings.Builder
			a := &Agent{Socket: "s", ReportSlowRequests: c.report, errOut: &log}
			err := a.interceptor(c.timeout)(t.Context(), c.method, func(ctx context.Context) error {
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
