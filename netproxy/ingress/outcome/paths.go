package outcome

import (
	"cmp"
	"net/http"
	"slices"
	"time"
)

// This file finds a path that returns only status 5xx, such as a broken login. On a busy site, the samples of the
// rule have too few of its requests.

const (
	maxFailingPaths = 16 // of one rule
	// minAnonymousFailures separates the clients of an API or a webhook from scanners, which rarely repeat a request.
	minAnonymousFailures = 10
)

// failingPath counts the consecutive server errors of one path and method.
type failingPath struct {
	last     Sample
	since    time.Time
	failures int
	hasUsers bool // a request came from the site's own page, had credentials, or used to work
}

// failingPaths is empty for a working rule.
type failingPaths []failingPath

// add records a request. usual is the baseline of its rule.
func (all *failingPaths) add(s Sample, usual *baseline) {
	isServerError := s.Kind.isFailure() && s.Status >= http.StatusInternalServerError
	switch {
	case isServerError && (!s.Noise || usual.usedToWork(s)):
		all.remove(func(last Sample) bool { return s.At.Sub(last.At) > maxAge })
		p := all.track(s)
		p.last = s
		p.failures++
		fromUser := s.FromPage || s.HasCredentials
		p.hasUsers = p.hasUsers || fromUser || usual.usedToWork(s)
	case s.Kind == Success, s.Kind == Rejected:
		if i := all.index(s); i >= 0 {
			*all = slices.Delete(*all, i, i+1)
		}
	}
}

func (all failingPaths) index(s Sample) int {
	return slices.IndexFunc(all, func(p failingPath) bool { return p.last.Path == s.Path && p.last.Method == s.Method })
}

// track returns the entry for s. In a full table, a new entry replaces the oldest of those with the least evidence.
func (all *failingPaths) track(s Sample) *failingPath {
	if i := all.index(s); i >= 0 {
		return &(*all)[i]
	}
	if len(*all) == maxFailingPaths {
		weakest := all.index(slices.MinFunc(*all, compareEvidence).last)
		*all = slices.Delete(*all, weakest, weakest+1)
	}
	*all = append(*all, failingPath{since: s.started()})
	return &(*all)[len(*all)-1]
}

// compareEvidence ranks the paths of users above all others, so that a scan cannot displace them.
func compareEvidence(a, b failingPath) int {
	switch {
	case a.hasUsers == b.hasUsers:
		return cmp.Compare(a.failures, b.failures)
	case a.hasUsers:
		return 1
	}
	return -1
}

// remove drops the paths whose last failure is outdated.
func (all *failingPaths) remove(outdated func(Sample) bool) {
	*all = slices.DeleteFunc(*all, func(p failingPath) bool { return outdated(p.last) })
}

// broken returns the path with the most evidence among those that clients keep requesting.
func (all failingPaths) broken() (worst failingPath, found bool) {
	for _, p := range all {
		persists := p.failures >= minFailures && p.last.At.Sub(p.since) >= minDuration
		if persists && !all.mayBeScan(p) && compareEvidence(p, worst) > 0 {
			worst, found = p, true
		}
	}
	return worst, found
}

// mayBeScan reports whether a scanner could have caused the failures of p. A scanner that returns requests many
// paths about equally often.
func (all failingPaths) mayBeScan(p failingPath) bool {
	if p.hasUsers {
		return false
	}
	similar := 0
	for _, other := range all {
		if 2*other.failures >= p.failures {
			similar++
		}
	}
	return p.failures < minAnonymousFailures || similar > maxUserPaths
}
