package harness

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// LogDir returns the path of a directory below .cache/results. The first element is the suite's name.
func LogDir(t lab.TB, elements ...string) string {
	t.Helper()
	return filepath.Join(must.Get(lab.Root())(t), ".cache", "results", filepath.Join(elements...))
}

// NewLogDir creates the [LogDir] of a suite, without the files of an earlier run.
func NewLogDir(t lab.TB, elements ...string) string {
	t.Helper()
	dir := LogDir(t, elements...)
	must.Succeed(t, os.RemoveAll(dir))
	must.Succeed(t, os.MkdirAll(dir, 0o755))
	return dir
}

// Logs says what [SaveLogs] saves.
type Logs struct {
	Hosts     []*lab.Host
	Observers []*lab.Host // those of Hosts whose view of the cluster is saved too
	Commands  []string    // arguments of troupe that add to that view
}

var commonCommands = []string{"members", "why -A", "events -A", "get nodes,pods,services,ingresses -A -o wide"}

const commandTimeout = 20 * time.Second

// SaveLogs writes the logs of the hosts' agents and containerd, and the observers' view of the cluster, to dir.
func SaveLogs(t lab.TB, dir string, logs Logs) {
	t.Helper()
	must.Succeed(t, os.MkdirAll(dir, 0o755))
	var saving sync.WaitGroup
	for i, h := range logs.Hosts {
		save := func(name string, content []byte) {
			file := fmt.Sprintf("host%d-%s-%s", i+1, h.Name, name) // a clone has the name of its original
			if err := os.WriteFile(filepath.Join(dir, file), content, 0o644); err != nil {
				t.Errorf("save the logs: %v", err)
			}
		}
		saving.Go(func() {
			for _, path := range logFiles(h) {
				if content, err := os.ReadFile(path); err == nil { // it may have been rotated
					save(filepath.Base(path), content)
				}
			}
			if slices.Contains(logs.Observers, h) {
				save("state.txt", describe(h, slices.Concat(commonCommands, logs.Commands)))
			}
		})
	}
	saving.Wait()
	t.Logf("the logs are in %s", dir)
}

func logFiles(h *lab.Host) (paths []string) {
	for _, pattern := range []string{"*.log*", "containerd/*.log"} {
		matches, _ := filepath.Glob(filepath.Join(h.Data, pattern)) // the pattern is valid
		paths = append(paths, matches...)
	}
	return paths
}

// describe returns the host's load and routes, and the output of troupe's commands, including their errors.
func describe(h *lab.Host, commands []string) []byte {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	text, _ := h.Command(ctx, "sh", "-xc", "cat /proc/loadavg; ip -brief address; ip route; ip -6 route").CombinedOutput()
	for _, command := range commands {
		ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
		out, _ := h.TroupeCommand(ctx, strings.Fields(command)...).CombinedOutput()
		cancel()
		text = fmt.Appendf(text, "+ troupe %s\n%s", command, out)
	}
	return text
}
