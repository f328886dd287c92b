//go:build integration && long

// Package years takes one cluster through eleven years of operation, and then through ten years without power.
//
// Time passes in jumps of whole days. Troupe's programs and the ACME server are copies with a shiftable wall clock
// (see [lab.ShiftablePrograms]). Their timers, the times of files, containerd and the apps keep the real time.
package years

import (
	"flag"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/troupe-sh/troupe/deploy"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

var (
	focus    = flag.String("focus", "", "run only the steps whose name matches this regular expression")
	programs = flag.String("programs", binDir, "directory with the programs to test")
	logs     = flag.String("logs", "../../../.cache/results/years", "directory for the nodes' logs")
)

// TestYears runs the steps in order, and all checks after each. The test acts as an administrator who repairs
// only what a notification or an error reports, with the command that it names.
func TestYears(t *testing.T) {
	pattern := must.Get(regexp.Compile(*focus))(t)
	selected := slices.DeleteFunc(slices.Clone(steps), func(s step) bool { return !pattern.MatchString(s.name) })
	if len(selected) == 0 {
		t.Fatalf("no step matches %q", *focus)
	}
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
