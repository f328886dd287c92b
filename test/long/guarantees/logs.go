package guarantees

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

// logf logs a step with its time, for comparison with the agents' logs.
func (c *cluster) logf(format string, args ...any) {
	c.t.Helper()
	step := time.Now().Format("15:04:05.000 ") + fmt.Sprintf(format, args...)
	c.steps = append(c.steps, step)
	c.t.Log(step)
}

// saveLogs writes the steps so far, and each host's logs and view of the cluster, to dir.
func (c *cluster) saveLogs(dir string) {
	logs := harness.Logs{Commands: []string{"volume ls", "wireguard status", "get nodes,pv,pvc,pods -o yaml"}}
	for _, n := range c.hosts {
		logs.Hosts = append(logs.Hosts, n.Host)
		if !n.discarded {
			logs.Observers = append(logs.Observers, n.Host)
		}
	}
	must.Succeed(c.t, os.RemoveAll(dir))
	harness.SaveLogs(c.t, dir, logs)
	must.Succeed(c.t, os.WriteFile(filepath.Join(dir, "steps.txt"), []byte(strings.Join(c.steps, "\n")+"\n"), 0o644))
}
