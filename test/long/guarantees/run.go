package guarantees

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

// suite is what all shapes share.
type suite struct {
	seed          uint64
	programs      string               // the directory with the programs to test
	good, hanging []string             // directories of releases
	installed     map[string]*lab.Host // a host without an agent for each good release
}

// Run runs the shapes in parallel, and the cases of each shape in turn.
func Run(t *testing.T) {
	seed, programs := harness.Seed(), harness.Programs(t)
	var all []testCase
	for _, shape := range shapes {
		all = append(all, shape.plan(seed)...)
	}
	selected := harness.Select(t, all, testCase.String)
	var plans [][]testCase
	for _, shape := range shapes {
		if cases := slices.DeleteFunc(slices.Clone(selected), func(c testCase) bool { return c.shape.name != shape.name }); len(cases) > 0 {
			plans = append(plans, cases)
		}
	}
	lab.Admit(t, 3*len(plans)) // once for all shapes, so that a rebuilt cluster does not wait for the others
	release := func(version string, defect lab.Defect) string {
		return lab.NewReleaseOf(t, programs, version, defect)
	}
	s := &suite{
		seed:      seed,
		programs:  programs,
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
	harness.Summarize(t, "seed %d: %d of %d cases passed on the shape %s", s.seed, passed, len(cases), cases[0].shape.name)
}

func (c *cluster) runCase(tc testCase) {
	began, phase := time.Now(), "set-up"
	defer func() {
		if !c.t.Failed() {
			c.logf("%s passed in %s", tc, time.Since(began).Round(time.Second))
			return
		}
		dir := harness.LogDir(c.t, "guarantees", fmt.Sprint(c.seed), tc.String())
		harness.Summarize(c.t, "seed %d: %s FAILED in its %s; the logs are in %s", c.seed, tc, phase, dir)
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
	tc.event.run(&scenario{c, newRandom(c.seed, tc.String()), tc.interrupted})
	phase = "check"
	c.check(tc.event, before)
}
