// Package guarantees checks docs/operate/guarantees.md on real nodes, for every possible pair of a
// feature and an event. tables.go lists both, and checker.go has the checks.
package guarantees

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// Options selects the cases and the programs.
type Options struct {
	Seed     uint64
	Focus    string // a regular expression for SHAPE/EVENT
	Programs string // the directory with the programs to test
	Logs     string // the directory for the logs of failed cases
}

// suite is what all shapes share.
type suite struct {
	Options
	good, hanging []string             // directories of releases
	installed     map[string]*lab.Host // a host without an agent for each good release
}

// Run runs the shapes in parallel, and the cases of each shape in turn.
func Run(t *testing.T, o Options) {
	focus, err := regexp.Compile(o.Focus)
	must.Succeed(t, err)
	o.Programs, err = filepath.Abs(o.Programs)
	must.Succeed(t, err)
	var plans [][]testCase
	for _, shape := range shapes {
		if cases := slices.DeleteFunc(shape.plan(o.Seed), func(c testCase) bool { return !focus.MatchString(c.String()) }); len(cases) > 0 {
			plans = append(plans, cases)
		}
	}
	if len(plans) == 0 {
		t.Fatalf("no case matches %q; cases have names such as %s", o.Focus, shapes[0].plan(o.Seed)[0])
	}
	lab.Admit(t, 3*len(plans)) // once for all shapes, so that a rebuilt cluster does not wait for the others
	release := func(version string, defect lab.Defect) string {
		return lab.NewReleaseOf(t, o.Programs, version, defect)
	}
	s := &suite{
		Options:   o,
		installed: map[string]*lab.Host{},
		good:      []string{release("1.0.0", lab.NoDefect), release("1.1.0", lab.NoDefect)},
		hanging:   []string{release("1.2.0", lab.HangsAtStart), release("1.2.1", lab.HangsWhenReady)},
	}
	for _, release := range s.good {
		s.installed[release] = lab.NewHost(t, lab.Options{})
		s.installed[release].Install(release)
	}
	for _, cases := range plans {
		t.Run(cases[0].shape.name, func(t *testing.T) {
			t.Parallel()
			s.runShape(t, cases)
		})
	}
}

// runShape reuses a cluster until a case fails or needs other features.
func (s *suite) runShape(t *testing.T, cases []testCase) {
	passed := 0
	for next := 0; next < len(cases); {
		first := next
		t.Run("cluster", func(t *testing.T) {
			c := &cluster{suite: s, t: t, enabled: cases[next].initialFeatures()}
			defer func() { c.discard(c.hosts...) }()
			for next < len(cases) && c.hasExactly(cases[next].initialFeatures()) && !t.Failed() {
				next++
				if c.runCase(cases[next-1]); !t.Failed() {
					passed++
				}
			}
		})
		if next == first {
			break // -run or -failfast has skipped the subtest
		}
	}
	t.Logf("seed %d: %d of %d cases passed on the shape %s", s.Seed, passed, len(cases), cases[0].shape.name)
}

func (c *cluster) runCase(tc testCase) {
	began, phase := time.Now(), "set-up"
	defer func() {
		if !c.t.Failed() {
			c.logf("%s passed in %s", tc, time.Since(began).Round(time.Second))
			return
		}
		dir := filepath.Join(c.Logs, fmt.Sprint(c.Seed), tc.String())
		c.t.Logf("seed %d: %s FAILED in its %s; the logs are in %s", c.Seed, tc, phase, dir)
		c.saveLogs(dir)
	}()
	if c.nodes == nil {
		c.build()
		if c.check(event{}, baseline{}); c.t.Failed() {
			return
		}
	}
	c.logf("%s begins", tc)
	before := c.baseline()
	c.volumes = c.boundVolumes()
	phase = "event"
	tc.event.run(&scenario{c, newRandom(c.Seed, tc.String()), tc.interrupted})
	phase = "check"
	c.check(tc.event, before)
}
