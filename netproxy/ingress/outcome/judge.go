package outcome

import (
	"math"
	"net/http"
	"slices"
)

// This file has the heuristics that tell a broken routing rule of the ingress proxy from occasional
// errors and from scanners, given samples of the rule's latest requests.

const (
	minFailures = 3
	// The shares of failed requests at which a problem starts, ends and is an error.
	startShare, endShare, errorShare = 0.2, 0.1, 0.5
	// recoverySignificance is the probability below which a run of successes is taken for a recovery.
	recoverySignificance = 0.001
	// maxUserPaths separates users from scanners, which try many paths.
	maxUserPaths = 3
)

// verdict rates a rule, and lists the failed requests out of total. It is zero for a rule that works.
type verdict struct {
	severity Severity
	failed   []Sample
	total    int
}

// ruleFacts is what the heuristics know about a rule, besides its samples.
type ruleFacts struct {
	namedHost     bool // the rule is limited to a host name
	hasPathPrefix bool // its path is longer than "/"
	everSucceeded bool // for any request so far
	reported      bool // the previous verdict was a problem
}

// judge returns the most severe verdict on server failures, rejections, and advisory outcomes, which can
// be intended (such as rate limiting). samples are oldest first.
func judge(samples []Sample, rule ruleFacts) (worst verdict) {
	// A Declined response concerns one path and method, not the rule, so it is left to judgeRequests.
	samples = slices.DeleteFunc(slices.Clone(samples), func(s Sample) bool { return s.Kind == Declined })
	for len(samples) > 0 && samples[0].Kind == Success && samples[0].Request != "" { // leading 401s must not dilute later failures
		samples = samples[1:]
	}
	advisory := judgeFailureRate(samples, Kind.isAdvisory, false)
	advisory.severity = Info
	if len(advisory.failed) > 0 && alwaysRedirectsInternally(samples, rule) {
		advisory.severity = Warning
	}
	for _, v := range []verdict{judgeFailureRate(samples, Kind.isFailure, rule.reported), judgeRejections(samples, rule), advisory} {
		if len(worst.failed) == 0 || v.severity > worst.severity {
			worst = v
		}
	}
	return worst
}

// alwaysRedirectsInternally reports whether no sample succeeded and several redirected to an address that clients
// cannot reach. It ignores single paths of a rule that has worked: a login can rightly redirect to localhost.
func alwaysRedirectsInternally(samples []Sample, rule ruleFacts) bool {
	count := 0
	for _, s := range samples {
		if s.Kind == Success {
			return false
		}
		if s.Kind == InternalRedirect && (s.Entry || !rule.everSucceeded) { // Entry: a request for the rule's own path
			count++
		}
	}
	return count >= minFailures
}

// judgeFailureRate rates a rule by the share of samples for which fails is true. A problem that is already
// reported has a lower threshold, so that it does not flap.
func judgeFailureRate(samples []Sample, fails func(Kind) bool, reported bool) verdict {
	v := verdict{total: len(samples)}
	afterLastFailure := 0
	for i, s := range samples {
		if fails(s.Kind) {
			v.failed = append(v.failed, s)
			afterLastFailure = i + 1
		}
	}
	share := float64(len(v.failed)) / float64(v.total)
	belowThreshold := share < endShare || (share < startShare && !reported)
	switch {
	case len(v.failed) == 0, belowThreshold, recovered(v.failed, afterLastFailure, samples[afterLastFailure:]):
		return verdict{}
	case len(v.failed) < minFailures && afterLastFailure < len(samples): // few failures, and the latest request is not among them
		return verdict{}
	case len(v.failed) < minFailures:
		v.severity = Info
	case share < errorShare, mostCommon(v.failed).Kind == TooLarge:
		v.severity = Warning
	default:
		v.severity = Error
	}
	return v
}

// recovered reports whether a path that failed has worked since, and the requests after the last
// failure are too many for the failure rate among the earlier ones.
func recovered(failed []Sample, earlier int, after []Sample) bool {
	failureRate := float64(len(failed)) / float64(earlier)
	// The probability that all later requests succeed by luck, if the failure rate is unchanged.
	chance := math.Pow(1-failureRate, float64(len(after)))
	failedEarlier := func(s Sample) bool {
		return slices.ContainsFunc(failed, func(f Sample) bool { return f.Path == s.Path })
	}
	return chance < recoverySignificance && slices.ContainsFunc(after, failedEarlier)
}

// judgeRejections rates the unbroken run of rejections (such as 403 or 404) at the end of samples. Any client
// can provoke rejections, so the severity is Info unless they suggest a misconfiguration.
func judgeRejections(samples []Sample, rule ruleFacts) (v verdict) {
	start := len(samples)
	atRulePath := 0
	paths := map[uint64]bool{}
	for ; start > 0 && samples[start-1].Kind.isRejection(); start-- {
		rejection := samples[start-1]
		paths[rejection.Path] = true
		if rejection.Entry {
			atRulePath++
		}
	}
	onlySubpathsFail := rule.everSucceeded && atRulePath < minFailures
	if len(samples)-start < minFailures || onlySubpathsFail {
		return v
	}
	v.failed = samples[start:]
	v.total = len(samples) - start
	switch s := mostCommon(v.failed); {
	case len(paths) > maxUserPaths, s.Kind == Denied, s.Status == http.StatusForbidden: // a scan, or intended access control
	case s.Status == http.StatusNotFound: // many APIs serve nothing at their root
		if !rule.everSucceeded && (rule.hasPathPrefix || s.Rewritten) {
			v.severity = Warning
		}
	case rule.namedHost || s.Kind == Abandoned: // an app rightly rejects the hosts that scanners make up
		v.severity = Warning
	}
	return v
}

// mostCommon returns the latest sample of the most frequent kind and status.
func mostCommon(samples []Sample) (found Sample) {
	counts := map[Sample]int{}
	most := 0
	for _, s := range samples {
		class := Sample{Kind: s.Kind, Status: s.Status}
		counts[class]++
		if counts[class] >= most {
			found, most = s, counts[class]
		}
	}
	return found
}
