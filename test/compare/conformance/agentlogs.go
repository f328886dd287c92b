package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/troupe-sh/troupe/test/lab"
)

// reportAgentErrors copies each agent's log to dir and prints its first errors. They do not fail
// the run, because some tests break webhooks and API services on purpose.
func reportAgentErrors(t lab.TB, hosts []*lab.Host, dir string) {
	const maxLines, maxWidth = 20, 300
	for _, h := range hosts {
		log, err := os.ReadFile(filepath.Join(h.Data, "trouped.log"))
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, h.Name+".log"), log, 0o644)
		}
		if err != nil {
			t.Errorf("copy the log of node %s: %v", h.Name, err)
			continue
		}
		var logged []string
		for line := range strings.Lines(string(log)) {
			if _, text, found := strings.Cut(line, " level=ERROR "); found {
				logged = append(logged, strings.TrimSpace(text))
			}
		}
		fmt.Printf("errors in the log of node %s: %d\n", h.Name, len(logged))
		for _, text := range logged[:min(len(logged), maxLines)] {
			fmt.Printf("    %.*s\n", maxWidth, text)
		}
	}
}
