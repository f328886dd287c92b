//go:build integration && long

package years

import (
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/deploy"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

// TestYears runs the steps in order, and all checks after each. The test acts as an administrator who repairs
// only what a notification or an error reports, with the command that it names.
func TestYears(t *testing.T) {
	selected := harness.Select(t, steps, func(s step) string { return s.name })
	c := newCluster(t)
	defer c.saveLogs()
	if selected[0].startsOnPreviousRelease {
		c.install(lab.ShiftablePrograms(t, filepath.Join(binDir, "previous"), deploy.Programs()...))
	} else {
		c.install(c.programs)
	}
	c.deploy()
	for _, s := range selected {
		c.logf("STEP %s", s.name)
		c.writeDiary(s.name)
		s.run(c)
		if !t.Run(s.name, c.check) {
			return
		}
	}
	c.logf("all %d steps passed", len(selected))
}
