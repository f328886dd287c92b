package guarantees

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/internal/must"
)

// heartbeatScript appends an ID of the running container to a file that all hosts share. The order
// of the lines shows whether two containers have overlapped, without relying on the API or on clocks.
const heartbeatScript = `read id </proc/sys/kernel/random/uuid; while :; do echo $id >>$0; sleep 0.25; done`

// runs returns, for each at-most-once workload, the IDs of the containers that wrote in turn.
func (c *cluster) runs() map[string][]string {
	files, err := os.ReadDir(c.heartbeats)
	must.Succeed(c.t, err)
	runs := map[string][]string{}
	for _, f := range files {
		content, err := os.ReadFile(filepath.Join(c.heartbeats, f.Name()))
		must.Succeed(c.t, err)
		runs[f.Name()] = parseRuns(string(content))
	}
	return runs
}

func parseRuns(heartbeats string) []string {
	complete := heartbeats[:strings.LastIndex(heartbeats, "\n")+1]
	return slices.Compact(strings.Fields(complete))
}

// overlap reports whether a container wrote again after another one had started.
func overlap(runs []string) bool {
	return len(slices.Compact(slices.Sorted(slices.Values(runs)))) < len(runs)
}
