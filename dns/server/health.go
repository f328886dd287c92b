package server

import (
	"maps"
	"slices"
	"time"

	"github.com/miekg/dns"
)

// This file tracks the results of forwarded queries, to report upstream resolvers that mostly fail.

const (
	outcomeWindow   = 5 * time.Minute
	maxOutcomeNames = 8
	minFailures     = 3
)

// outcome is the latest result of forwarding one name.
type outcome struct {
	name      string
	at        time.Time
	failures  int // in a row
	responded bool
}

// outcomes holds the names that were forwarded last, oldest first. Each name counts once, so that
// a client that retries one broken domain does not outweigh the others.
type outcomes []outcome

// with adds a result. response is nil if no resolver has responded.
func (all outcomes) with(name string, response *dns.Msg, now time.Time) outcomes {
	if dns.CountLabel(name) < 2 { // probably a mistyped Service, which many resolvers refuse
		return all
	}
	o := outcome{name: name, at: now, failures: 1, responded: response != nil}
	if i := slices.IndexFunc(all, func(o outcome) bool { return o.name == name }); i >= 0 {
		o.failures += all[i].failures
		all = slices.Delete(all, i, i+1)
	} else if len(all) == maxOutcomeNames {
		all = slices.Delete(all, 0, 1)
	}
	if o.responded && !isFailure(response) {
		o.failures = 0
	}
	return append(all, o)
}

// mostlyFail reports whether the latest query and those for most recent names have failed. Error
// responses for a single name are attributed to its domain.
func (all outcomes) mostlyFail(now time.Time) bool {
	var recent, failedNames, failures int
	var last outcome
	for _, o := range all {
		if now.Sub(o.at) < outcomeWindow {
			recent++
			if o.failures > 0 {
				failedNames++
			}
			failures += o.failures
			last = o
		}
	}
	keepsFailing := last.failures > 0 && failures >= minFailures
	mostNamesFail := 2*failedNames > recent
	resolverAtFault := failedNames > 1 || !last.responded
	return keepsFailing && mostNamesFail && resolverAtFault
}

// FailingUpstream is a set of resolvers whose queries mostly fail.
type FailingUpstream struct {
	Domain    string // "." for all names without resolvers of their own
	Resolvers []string
}

// FailingUpstreams judges the resolvers by the recent queries of clients. It sends none itself.
func (s *Server) FailingUpstreams() (failing []FailingUpstream) {
	all := *s.routes.Load()
	for _, domain := range slices.Sorted(maps.Keys(all)) {
		f := all[domain]
		f.mu.Lock()
		if f.outcomes.mostlyFail(time.Now()) {
			failing = append(failing, FailingUpstream{domain, f.configured})
		}
		f.mu.Unlock()
	}
	return failing
}
