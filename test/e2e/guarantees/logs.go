package guarantees

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
)

var diagnostics = []string{
	"members", "why -A", "get nodes,pods,services,ingresses -A -o wide", "volume ls", "wireguard status", "events -A", "get nodes,pv,pvc,pods -o yaml",
}

// logf logs a step with its time, for comparison with the agents' logs.
func (c *cluster) logf(format string, args ...any) {
	c.t.Helper()
	step := time.Now().Format("15:04:05.000 ") + fmt.Sprintf(format, args...)
	c.steps = append(c.steps, step)
	c.t.Log(step)
}

// saveLogs writes the steps so far, and each host's logs and view of the cluster, to dir.
func (c *cluster) saveLogs(dir string) {
	must.Succeed(c.t, os.RemoveAll(dir))
	must.Succeed(c.t, os.MkdirAll(dir, 0o755))
	save := func(name string, content []byte) {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o644); err != nil {
			c.t.Error(err)
		}
	}
	save("steps.txt", []byte(strings.Join(c.steps, "\n")+"\n"))
	var saving sync.WaitGroup
	for i, n := range c.hosts {
		saving.Go(func() {
			prefix := fmt.Sprintf("host%d-%s-", i+1, n.Name)
			logs, _ := filepath.Glob(filepath.Join(n.Data, "*.log*")) // the pattern is valid
			for _, path := range logs {
				if content, err := os.ReadFile(path); err == nil {
					save(prefix+filepath.Base(path), content)
				}
			}
			if !n.discarded {
				save(prefix+"state.txt", n.describe(c.t.Context()))
			}
		})
	}
	saving.Wait()
}

// describe returns the output of diagnostic commands, including their errors.
func (n *node) describe(ctx context.Context) []byte {
	text, _ := n.Command(ctx, "sh", "-xc", "cat /proc/loadavg; ip -brief address; ip route; ip -6 route").CombinedOutput()
	for _, command := range diagnostics {
		ctx, cancel := context.WithTimeout(ctx, 8*time.Second)
		out, _ := n.TroupeCommand(ctx, strings.Fields(command)...).CombinedOutput()
		cancel()
		text = fmt.Appendf(text, "+ troupe %s\n%s", command, out)
	}
	return text
}
