package hangs

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
)

var diagnostics = []string{"get nodes,pods -A -o wide", "why -A", "events -A", "actors --hot -A", "get nodes,deployments,pods -A -o yaml"}

// logf logs a step with its time, for comparison with the agents' logs.
func (s *scenario) logf(format string, args ...any) {
	s.t.Helper()
	s.t.Log(time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

func (s *scenario) logDir() string {
	_, subtest, _ := strings.Cut(s.t.Name(), "/")
	return filepath.Join(s.options.Logs, subtest)
}

// saveLogsIfFailed saves each node's logs, and the output of diagnostic commands.
func (s *scenario) saveLogsIfFailed() {
	if !s.t.Failed() || len(s.hosts) == 0 {
		return
	}
	dir := s.logDir()
	s.logf("FAILED: the logs are in %s", dir)
	must.Succeed(s.t, os.MkdirAll(dir, 0o755))
	for _, h := range s.hosts {
		for _, pattern := range []string{"*.log*", "containerd/*.log"} {
			logs, _ := filepath.Glob(filepath.Join(h.Data, pattern)) // the pattern is valid
			for _, path := range logs {
				if content, err := os.ReadFile(path); err == nil {
					must.Succeed(s.t, os.WriteFile(filepath.Join(dir, h.Name+"-"+filepath.Base(path)), content, 0o644))
				}
			}
		}
	}
	state := must.Get(os.ReadFile("/proc/loadavg"))(s.t)
	for _, command := range diagnostics {
		ctx, cancel := context.WithTimeout(s.t.Context(), 20*time.Second)
		out, _ := s.hosts[0].TroupeCommand(ctx, strings.Fields(command)...).CombinedOutput() // includes the error
		cancel()
		state = fmt.Appendf(state, "+ troupe %s\n%s", command, out)
	}
	must.Succeed(s.t, os.WriteFile(filepath.Join(dir, "state.txt"), state, 0o644))
}
