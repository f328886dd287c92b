package outcome

import (
	"slices"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

const (
	maxSamples = 100
	maxAge     = 10 * time.Minute
)

// The values of [Sample.Method] for requests that need a special response.
const (
	Asset     = 253 // a script, a style sheet or a WebAssembly module
	WebSocket = 254
	Preflight = 255
)

// Sample is the outcome of one request.
type Sample struct {
	At        time.Time // of the response
	Latency   time.Duration
	Path      uint64 // a hash of the host and the path
	Endpoint  uint64 // identifies the endpoint; 0 if the proxy itself responded
	Filters   uint64 // identifies the version of the rule's filters
	Request   string // describes a request that failed for its client, including a [Success] with status 401; otherwise empty
	Status    uint16
	Method    uint8 // identifies the method
	FromPage  bool  // a web page made the request
	Kind      Kind  // how the request ended
	Entry     bool  // a GET or HEAD of the rule's own path
	Page      bool  // a browser loads a page, or any client the site's root
	Noise     bool  // a failure for which [IsNoise] is true
	HTML      bool  // the response of a failure is a web page
	Rewritten bool  // the app got another path than the client sent

	HasQuery       bool
	HasCredentials bool // an Authorization header or a cookie
}

func (s Sample) started() time.Time { return s.At.Add(-s.Latency) }

// History holds the latest requests to a routing rule of the ingress proxy, to diagnose a rule that does not
// work. It has no samples until a request fails, so healthy rules cost little. It is safe for concurrent use.
type History struct {
	mu            sync.Mutex
	baseline      baseline
	failingPaths  failingPaths
	pending       []pendingRequest
	samples       []Sample  // a ring buffer
	oldest        int       // the index of the oldest sample
	successStreak int       // the number of successes since the last failure
	problemSince  time.Time // of the problem that Judge last reported
}

// HasServed reports whether any request has succeeded.
func (h *History) HasServed() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.baseline.hasServed()
}

// UsedToWork reports whether a request like s has succeeded.
func (h *History) UsedToWork(s Sample) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.baseline.usedToWork(s)
}

// Add records a request.
func (h *History) Add(s Sample) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if s.Kind == Success && s.Request == "" {
		h.successStreak++
	} else {
		h.successStreak = 0
	}
	if s.Kind == Success && !s.Noise {
		h.baseline.add(s)
	}
	h.failingPaths.add(s, &h.baseline)
	switch {
	case h.successStreak > len(h.samples): // no failure is left among the samples
		h.replace(nil)
	case len(h.samples) < maxSamples:
		h.replace(append(h.samples, s))
	default:
		h.samples[h.oldest] = s
		h.oldest = (h.oldest + 1) % maxSamples
	}
}

// replace sets the samples, which must be oldest first.
func (h *History) replace(samples []Sample) {
	h.samples = samples
	h.oldest = 0
	if len(samples) == 0 {
		h.samples = nil // release the buffer
		h.problemSince = time.Time{}
	}
}

func (h *History) remove(outdated func(Sample) bool) {
	oldestFirst := slices.Concat(h.samples[h.oldest:], h.samples[:h.oldest])
	h.replace(slices.DeleteFunc(oldestFirst, outdated))
}

// Forget removes the samples and the failing paths of a kind.
func (h *History) Forget(k Kind) {
	h.mu.Lock()
	defer h.mu.Unlock()
	hasKind := func(s Sample) bool { return s.Kind == k }
	h.failingPaths.remove(hasKind)
	if slices.ContainsFunc(h.samples, hasKind) {
		h.remove(hasKind)
	}
}

// Judge returns a finding and a sample of it, or nil if the rule works. It first removes old
// samples, and those whose endpoint or filters are no longer current.
func (h *History) Judge(route table.Route, namedHost bool, now time.Time, current func(Sample) bool) (*Finding, Sample) {
	h.mu.Lock()
	defer h.mu.Unlock()
	isOutdated := func(s Sample) bool { return now.Sub(s.At) > maxAge || !current(s) }
	h.remove(isOutdated)
	h.failingPaths.remove(isOutdated)
	f, s := h.judgeSamples(route, namedHost, slices.Concat(h.samples, filter(h.hanging(now), current)))
	ruleFails := f != nil && f.Severity > Info
	p, pathFails := h.failingPaths.broken()
	if ruleFails || !pathFails {
		return f, s
	}
	s = p.last
	return &Finding{
		Route: route, Kind: s.Kind, Severity: Warning, Status: int(s.Status), Failed: p.failures, Total: p.failures, OnePath: true,
		Since: p.since, Requests: s.Request, Method: s.Method, Started: s.started(), Ended: s.At,
	}, s
}

// judgeSamples is [History.Judge] for the latest requests to the rule.
func (h *History) judgeSamples(route table.Route, namedHost bool, samples []Sample) (*Finding, Sample) {
	if len(samples) == 0 {
		return nil, Sample{}
	}
	rule := ruleFacts{baseline: &h.baseline, namedHost: namedHost, path: route.Path, reported: !h.problemSince.IsZero()}
	v := rule.judge(samples)
	if v.severity == Info {
		h.problemSince = time.Time{}
	} else if h.problemSince.IsZero() {
		h.problemSince = v.failed[0].started() // the oldest failure
	}
	// If the rule works as a whole, look for individual requests that keep failing.
	if len(v.failed) == 0 {
		v = judgeRequests(samples)
	}
	if len(v.failed) == 0 {
		return nil, Sample{}
	}
	s := mostCommon(v.failed)
	// A Success among the failures is a response that still failed for its client, such as a request to log in.
	webSocketOrPreflight := s.Method == WebSocket || s.Method == Preflight
	rejectsOnlySome := s.Kind == Rejected && (v.partial || webSocketOrPreflight)
	if s.Kind == Success || rejectsOnlySome {
		s.Kind = Declined // the failure concerns one path and method, not the rule
	}
	return &Finding{
		Route: route, Kind: s.Kind, Severity: v.severity, Status: int(s.Status), Failed: len(v.failed), Total: v.total, Since: h.problemSince, Rewritten: s.Rewritten,
		Requests: examples(v.failed), Method: s.Method, Started: s.started(), Ended: s.At,
	}, s
}
