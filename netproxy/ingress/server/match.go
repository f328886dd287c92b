package server

import (
	"cmp"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/troupe-sh/troupe/internal/pattern"
	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// host is a compiled [table.Host].
type host struct {
	scope string // the group of hosts to which it belongs; each listener serves certain scopes
	// named is false for the catch-all host, which matches every name.
	named        bool
	owner        string // the namespace that owns the host name, or ""
	certificates []string
	rules        []*rule
	// byPath has the rules with a prefix or an exact path, by that path without a trailing slash.
	// The other rules are in patterns. Both keep the order of rules.
	byPath      map[string][]*rule
	patterns    []*rule
	longestPath int                        // of the keys of byPath
	unrouted    *outcome.History           // the requests that matched no rule; kept while the rules do not change
	rejections  atomic.Pointer[rejections] // the TLS handshakes that clients aborted; nil after a successful one
}

// rule is a compiled [table.Rule].
type rule struct {
	table.Rule
	position   int // in its host
	pattern    *pattern.Pattern
	headers    []valueMatcher
	query      []valueMatcher
	weight     uint64           // the sum over Backends
	roundRobin atomic.Uint64    // selects among Backends
	stats      *routeStats      // shared by the rules of a route, and kept across updates
	history    *outcome.History // its recent requests, for diagnosis; kept while the rule does not change
}

type valueMatcher struct {
	name, value string
	pattern     *pattern.Pattern // nil: value must be equal
}

// matches checks only the first value of a header or query parameter.
func (m valueMatcher) matches(x *exchange, r *rule, values []string) bool {
	if len(values) == 0 {
		return false
	}
	if m.pattern != nil {
		return x.match(r, m.pattern, values[0])
	}
	return values[0] == m.value
}

// compileHost compiles h. previous is the host that h replaces, or nil.
func compileHost(h table.Host, previous *host, log *slog.Logger) *host {
	stats := map[table.Route]*routeStats{}
	paths := map[string]*pattern.Pattern{}
	earlier := map[table.Route][]*rule{}
	if previous != nil {
		for _, r := range previous.rules {
			earlier[r.Route] = append(earlier[r.Route], r)
			stats[r.Route] = r.stats
			if r.pattern != nil {
				paths[r.Match.Path] = r.pattern
			}
		}
	}
	compiled := &host{scope: h.Scope, named: h.Name != "", owner: h.Owner, certificates: h.Certificates, byPath: map[string][]*rule{}}
	for i, spec := range h.Rules {
		r, err := compileRule(spec, paths)
		if err != nil { // a later rule must not get the requests that this one may have matched
			log.Warn("a rule is invalid and responds with status 503", slog.Any("route", spec.Route), slog.Any("error", err))
			r.Status = http.StatusServiceUnavailable
			if r.pattern == nil && r.Match.PathType == table.PathRegexp {
				r.Match.PathType, r.Match.Path = table.PathPrefix, "/"
			}
		}
		if stats[r.Route] == nil {
			stats[r.Route] = new(routeStats)
		}
		r.position = i
		r.stats = stats[r.Route]
		r.history = new(outcome.History)
		// Pair the rules of a route with their predecessors in order. An unchanged rule keeps its history.
		if same := earlier[r.Route]; len(same) > 0 {
			predecessor := same[0]
			earlier[r.Route] = same[1:]
			if reflect.DeepEqual(&predecessor.Rule, &r.Rule) {
				r.history = predecessor.history
			}
		}
		compiled.rules = append(compiled.rules, r)
		// A PathText prefix can end within a segment, so match, which looks up whole segments, would miss it in
		// byPath.
		if r.pattern != nil || r.Match.PathType == table.PathText {
			compiled.patterns = append(compiled.patterns, r)
			continue
		}
		key := strings.TrimRight(r.Match.Path, "/")
		compiled.byPath[key] = append(compiled.byPath[key], r)
		compiled.longestPath = max(compiled.longestPath, len(key))
	}
	compiled.unrouted = new(outcome.History)
	if previous != nil && slices.EqualFunc(previous.rules, compiled.rules, func(a, b *rule) bool { return a.history == b.history }) { // no rule has changed
		compiled.unrouted = previous.unrouted
		compiled.rejections.Store(previous.rejections.Load())
	}
	return compiled
}

// compileRule reuses the compiled expressions in paths. After an error, the rule lacks the invalid conditions.
func compileRule(spec table.Rule, paths map[string]*pattern.Pattern) (*rule, error) {
	r := &rule{Rule: spec}
	var pathErr, headerErr, queryErr error
	if spec.Match.PathType == table.PathRegexp {
		r.pattern = paths[spec.Match.Path]
		if r.pattern == nil {
			r.pattern, pathErr = pattern.Compile(spec.Match.Path, pattern.Start)
		}
	}
	r.headers, headerErr = compileValues(spec.Match.Headers)
	for i := range r.headers {
		r.headers[i].name = http.CanonicalHeaderKey(r.headers[i].name)
	}
	r.query, queryErr = compileValues(spec.Match.Query)
	for _, b := range spec.Backends {
		r.weight += uint64(b.Weight)
	}
	r.Timeouts = table.Timeouts{
		Connect:  cmp.Or(spec.Timeouts.Connect, defaultTimeouts.Connect),
		Send:     cmp.Or(spec.Timeouts.Send, defaultTimeouts.Send),
		Response: cmp.Or(spec.Timeouts.Response, defaultTimeouts.Response),
	}
	return r, errors.Join(pathErr, headerErr, queryErr)
}

func compileValues(specs []table.ValueMatch) (all []valueMatcher, err error) {
	for _, spec := range specs {
		m := valueMatcher{name: spec.Name, value: spec.Value}
		if spec.Regexp {
			if m.pattern, err = pattern.Compile(spec.Value, pattern.Whole); err != nil {
				return nil, err
			}
		}
		all = append(all, m)
	}
	return all, nil
}

// match returns the first rule that matches, or nil. A namespace, if given, restricts the rules.
// The cost depends on the number of path segments and patterns, not on the number of paths.
func (h *host) match(x *exchange, namespace string) (best *rule) {
	path := x.requested.path
	var query url.Values // parsed when a rule needs it
	consider := func(rules []*rule) {
		for _, candidate := range rules {
			if best != nil && candidate.position > best.position {
				return
			}
			if (namespace == "" || candidate.Route.Namespace == namespace) && candidate.matches(x, &query) {
				best = candidate
				return
			}
		}
	}
	for end := 0; end <= min(len(path), h.longestPath); end++ {
		if end == len(path) || path[end] == '/' {
			consider(h.byPath[path[:end]])
		}
	}
	consider(h.patterns)
	return best
}

// matches checks everything but a path prefix, which [host.match] has found by lookup.
func (u *rule) matches(x *exchange, query *url.Values) bool {
	r, path := x.r, x.requested.path
	// PlainText requires that this connection has no TLS. Insecure requires that the client does not use HTTPS, not
	// even to a trusted proxy in front of this one.
	switch {
	case u.Match.PathType == table.PathExact && path != u.Match.Path,
		u.Match.PathType == table.PathText && !strings.HasPrefix(path, u.Match.Path),
		u.Match.Method != "" && r.Method != u.Match.Method,
		u.Match.PlainText && r.TLS != nil, u.Match.Insecure && x.client.secure,
		u.pattern != nil && !x.match(u, u.pattern, path):
		return false
	}
	for _, m := range u.headers {
		if !m.matches(x, u, r.Header[m.name]) {
			return false
		}
	}
	if len(u.query) > 0 && *query == nil {
		*query = r.URL.Query()
	}
	for _, m := range u.query {
		if !m.matches(x, u, (*query)[m.name]) {
			return false
		}
	}
	return true
}

// pickBackend returns the backend for the next request, or nil if none has a weight.
func (u *rule) pickBackend() *table.BackendRef {
	if u.weight == 0 {
		return nil
	}
	if len(u.Backends) == 1 {
		return &u.Backends[0]
	}
	// Multiples of the golden ratio spread evenly, so short runs of requests also follow the weights.
	const goldenRatio = 0x9e3779b97f4a7c15
	// The top 53 bits of the product give a fraction in [0, 1), which is scaled to the total weight.
	product := u.roundRobin.Add(1) * goldenRatio
	fraction := float64(product>>11) / (1 << 53)
	point := uint64(fraction * float64(u.weight))
	for i := range u.Backends {
		weight := uint64(u.Backends[i].Weight)
		if point < weight {
			return &u.Backends[i]
		}
		point -= weight
	}
	return nil
}
