package hangs

import (
	"fmt"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/test/lab/harness"
)

// logf logs a step with its time, for comparison with the agents' logs.
func (s *scenario) logf(format string, args ...any) {
	s.t.Helper()
	s.t.Log(time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

func (s *scenario) logDir() string {
	_, subtest, _ := strings.Cut(s.t.Name(), "/")
	return harness.LogDir(s.t, "hangs", subtest)
}

// saveLogsIfFailed saves each node's logs, and the output of diagnostic commands.
func (s *scenario) saveLogsIfFailed() {
	if !s.t.Failed() || len(s.hosts) == 0 {
		return
	}
	harness.Summarize(s.t, "FAILED: the logs are in %s", s.logDir())
	harness.SaveLogs(s.t, s.logDir(), harness.Logs{
		Hosts: s.hosts, Observers: s.hosts[:1], Commands: []string{"actors --hot -A", "get nodes,deployments,pods -A -o yaml"},
	})
}
