package main

import (
	"os"
	"slices"
	"syscall"

	"github.com/troupe-sh/troupe/internal/hugepages"
)

// restartWithoutHugePages executes this program again unless its environment has the setting of [hugepages.Disable],
// which the Go runtime reads only at its start. The agent's helper processes and its containerd inherit it.
func restartWithoutHugePages() {
	env := hugepages.Disable(os.Environ())
	if self, err := os.Executable(); err == nil && !slices.Equal(env, os.Environ()) {
		_ = syscall.Exec(self, os.Args, env) // if it fails, the agent only uses more memory
	}
}
