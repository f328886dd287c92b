package shim

import (
	"os"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
)

// The test's process stands for both the program that spawns and the server, which inherits its setting.
func TestTheServerReturnsToTheHostsSettingForHugePages(t *testing.T) {
	disabled := func() int { return must.Get(unix.PrctlRetInt(unix.PR_GET_THP_DISABLE, 0, 0, 0, 0))(t) }
	set := func(value int) { must.Succeed(t, unix.Prctl(unix.PR_SET_THP_DISABLE, uintptr(value), 0, 0, 0)) }
	defer set(min(disabled(), 1))
	for _, host := range []int{0, 1} {
		set(host)
		must.Succeed(t, withoutHugePages(nil, func(env []string) error {
			if disabled() == 0 {
				t.Errorf("host setting %d: the server starts with huge pages", host)
			}
			if slices.Contains(env, restoreHugePagesEnv+"=1") {
				t.Setenv(restoreHugePagesEnv, "1")
			}
			must.Succeed(t, restoreHugePages())
			if got, variable := disabled(), os.Getenv(restoreHugePagesEnv); got != host || variable != "" {
				t.Errorf("host setting %d: runc would inherit the setting %d and the variable %q", host, got, variable)
			}
			return nil
		}))
	}
}
