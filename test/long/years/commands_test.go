//go:build integration && long

package years

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/harness"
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

// saveLogs keeps the nodes' logs, and the first server's view of the cluster.
func (c *cluster) saveLogs() {
	harness.SaveLogs(c.t, harness.LogDir(c.t, "years"), harness.Logs{
		Hosts: append(slices.Clone(c.nodes), c.spare), Observers: c.nodes[:1],
		Commands: []string{"why --cluster", "ca status", "credential ls", "https status", "volume ls", "get nodes,pods,cronjobs,jobs,pv -A -o yaml"},
	})
}
