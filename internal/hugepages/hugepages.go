// Package hugepages keeps the heaps of Troupe's processes out of transparent huge pages. Where the kernel gives those to
// every process, as Debian's does, each heap is rounded up to pages of 2 MiB.
//
// The Go runtime reads the setting from the environment, which no container inherits. Containers would inherit the
// alternative, prctl's PR_SET_THP_DISABLE.
package hugepages

import (
	"slices"
	"strings"
)

const (
	prefix  = "GODEBUG="
	setting = "disablethp="
)

// Disable returns the environment for a Go program whose heap gets no huge pages. If env already has the setting, also
// with the opposite value, it is returned unchanged.
func Disable(env []string) []string {
	i := slices.IndexFunc(env, func(variable string) bool { return strings.HasPrefix(variable, prefix) })
	if i < 0 {
		return append(slices.Clip(env), prefix+setting+"1")
	}
	if !strings.Contains(env[i], setting) {
		env = slices.Clone(env)
		env[i] += "," + setting + "1"
	}
	return env
}
