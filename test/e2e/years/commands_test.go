//go:build integration && long

package years

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// run returns the standard output of a troupe command. An error contains all output.
func run(h *lab.Host, args ...string) (string, error) {
	out, stderr, code := h.TryTroupe("", args...)
	if code != 0 {
		return "", fmt.Errorf("%s on %s: exit code %d: %s%s", args[0], h.Name, code, out, stderr)
	}
	return strings.TrimSpace(out), nil
}

func up(h *lab.Host, flags ...string) error {
	_, err := run(h, slices.Concat([]string{"up", "--detach"}, h.UpFlags(), flags)...)
	return err
}

// try runs a troupe command on the first server.
func (c *cluster) try(args ...string) (string, error) { return run(c.nodes[0], args...) }

// troupe is try for a command that must succeed.
func (c *cluster) troupe(args ...string) string {
	c.t.Helper()
	return must.Get(c.try(args...))(c.t)
}

func (c *cluster) eventually(what string, check func() error) {
	c.t.Helper()
	lab.Eventually(c.t, e2e.Timeout, what, check)
	c.logf("%s", what)
}

func (c *cluster) writeFile(content string) string {
	path := filepath.Join(c.t.TempDir(), "file")
	must.Succeed(c.t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// logf reports progress, with the time that the agents' logs show.
func (c *cluster) logf(format string, args ...any) {
	fmt.Fprintln(c.t.Output(), c.internet.clock.Now().Format(time.DateTime), fmt.Sprintf(format, args...))
}

var diagnostics = []string{
	"members", "why -A", "why --cluster", "ca status", "credential ls", "https status", "volume ls", "events -A",
	"get nodes,pods,cronjobs,jobs,pv -A -o yaml",
}

// saveLogs keeps the nodes' logs, and the first server's view of the cluster.
func (c *cluster) saveLogs() {
	for _, h := range append(slices.Clone(c.nodes), c.spare) {
		paths, _ := filepath.Glob(filepath.Join(h.Data, "*.log*")) // the pattern is valid
		for _, path := range paths {
			if content, err := os.ReadFile(path); err == nil { // it may have been rotated
				must.Succeed(c.t, os.WriteFile(filepath.Join(*logs, h.Name+"-"+filepath.Base(path)), content, 0o644))
			}
		}
	}
	var state []byte
	for _, command := range diagnostics {
		ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
		out, _ := c.nodes[0].TroupeCommand(ctx, strings.Fields(command)...).CombinedOutput() // errors are evidence too
		cancel()
		state = fmt.Appendf(state, "+ troupe %s\n%s", command, out)
	}
	must.Succeed(c.t, os.WriteFile(filepath.Join(*logs, "state.txt"), state, 0o644))
	c.logf("the logs are in %s", *logs)
}
