package notifications

import (
	"time"

	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// The leader checks the cluster for problems periodically. This file tracks how long each problem has
// lasted, so that brief ones cause no notification, like the "for" clause of a Prometheus alert.

const (
	reportAfter  = time.Minute     // how long a problem must last to be reported, unless it is already confirmed
	resolveAfter = 2 * time.Minute // how long it must be absent to count as resolved
)

// check is a successful check of the cluster.
type check struct {
	problem.Report
	now     time.Time
	elapsed time.Duration // since the previous successful check, at most maxCheckGap
	replica *journal.Hub
}

// sighting is a problem that this leader currently sees.
type sighting struct {
	problem.Problem
	firstSeen, lastSeen time.Time
	duration            time.Duration
}

// sightings are indexed by the problem's ID.
type sightings map[string]sighting

// updatedBy returns the sightings after c. If c cannot tell whether an object is healthy (Undecided), as
// between two crashes, its problem's duration is paused instead of reset.
func (old sightings) updatedBy(c check) sightings {
	current := sightings{}
	for id, s := range old {
		if c.Undecided[s.Object] && c.now.Sub(s.lastSeen) < resolveAfter {
			current[id] = s
		}
	}
	for _, p := range c.Problems {
		s := sighting{Problem: p, firstSeen: c.now, lastSeen: c.now}
		if before, ok := old[p.ID]; ok {
			s.firstSeen, s.duration = before.firstSeen, before.duration+c.elapsed
		}
		current[p.ID] = s
	}
	return current
}
