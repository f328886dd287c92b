package server

import (
	"errors"
	"net/http"
	"sync/atomic"

	"github.com/troupe-sh/troupe/internal/pattern"
	"github.com/troupe-sh/troupe/internal/usage"
)

// This file counts what requests hold and compute against the namespace of their route. An ordinary request stays
// within the free amounts, so it takes no shared lock, and is served even if its namespace is at a limit.

const (
	freeBytes         = 32 << 10 // of each request
	maxNamespaceBytes = 16 << 20
	// fieldBytes approximates what a header field occupies in the maps that it passes, besides its text.
	fieldBytes = 128

	freeStreams = 1024 // of the whole proxy
	// streamsPerConnection, times the limit on connections, bounds a namespace's further HTTP/2 requests.
	streamsPerConnection = 2

	// freeMatchBudget is the part of matchBudget that a request can use without waiting for its turn.
	freeMatchBudget pattern.Budget = 64 << 10
)

var (
	errMemoryLimit = errors.New("the namespace's requests hold 16 MiB of large headers and authentication responses")
	errStreamLimit = errors.New("the namespace has too many concurrent HTTP/2 requests: raise ingress.maxConnections")
)

// load is what the requests of each namespace are using.
type load struct {
	bytes, streams, matches usage.Ledger[string, int]
	allStreams              atomic.Int64
}

// holding is the memory that one request holds.
type holding struct {
	load      *load
	namespace string
	bytes     int
}

// add counts n more bytes, unless that would exceed the namespace's limit.
func (h *holding) add(n int) error {
	charged := min(n, h.bytes+n-freeBytes)
	if charged > 0 && !h.load.bytes.TryAcquire(h.namespace, charged, usage.Limit[int]{PerOwner: maxNamespaceBytes}) {
		return errMemoryLimit
	}
	h.bytes += n
	return nil
}

func (h *holding) release() {
	if h.bytes > freeBytes {
		h.load.bytes.Release(h.namespace, h.bytes-freeBytes)
	}
	h.bytes = 0
}

// serveCounted serves the selected rule as a request of that rule's namespace.
func (x *exchange) serveCounted() {
	load, namespace := &x.listener.server.load, x.rule.Route.Namespace
	x.ownMemory.release() // of an earlier dispatch
	x.ownMemory = holding{load: load, namespace: namespace}
	x.memory = &x.ownMemory
	defer x.memory.release()
	if !x.listener.server.clients.assign(x.peer.conn, namespace, x.table.settings.MaxConnections) {
		x.err = errConnectionLimit
		x.w.Header().Set("Connection", "close") // on HTTP/2, net/http sends GOAWAY
		x.respond(http.StatusServiceUnavailable)
		return
	}
	if x.r.ProtoMajor == 2 { // the limit on connections bounds HTTP/1 requests
		defer load.allStreams.Add(-1)
		if load.allStreams.Add(1) > freeStreams {
			if !load.streams.TryAcquire(namespace, 1, usage.Limit[int]{PerOwner: streamsPerConnection * x.table.settings.MaxConnections}) {
				x.err = errStreamLimit
				x.respond(http.StatusServiceUnavailable)
				return
			}
			defer load.streams.Release(namespace, 1)
		}
	}
	x.serveSelected()
}

// hold counts n bytes until the request ends. At the namespace's limit, it responds and returns false.
func (x *exchange) hold(n int) bool {
	if err := x.memory.add(n); err != nil {
		x.err = err
		return x.refuse(http.StatusServiceUnavailable)
	}
	return true
}

// evaluate calls match, which runs a namespace's regular expression on x.regexpBudget and must be safe to repeat.
// Beyond freeMatchBudget, a namespace runs one expression at a time, so that it occupies at most one core.
func (x *exchange) evaluate(namespace string, match func(*pattern.Budget)) {
	const reserve = matchBudget - freeMatchBudget
	budget := &x.regexpBudget
	if left := *budget; left > reserve {
		*budget -= reserve
		match(budget)
		if !budget.Exhausted() {
			*budget += reserve
			return
		}
		*budget = left
	}
	matches := &x.listener.server.load.matches
	if budget.Exhausted() || matches.Acquire(x.r.Context(), namespace, 1, usage.Limit[int]{PerOwner: 1}) != nil {
		*budget = -1 // withinBudget refuses the request
		return
	}
	defer matches.Release(namespace, 1)
	match(budget)
}

// match is [pattern.Pattern.Match] for an expression that the rule r uses.
func (x *exchange) match(r *rule, p *pattern.Pattern, text string) (matched bool) {
	x.evaluate(r.Route.Namespace, func(b *pattern.Budget) { matched = p.Match(text, b) })
	return matched
}

// pathGroups is [pattern.Pattern.Groups] for the backend's path.
func (x *exchange) pathGroups(p *pattern.Pattern) (groups []string) {
	x.evaluate(x.rule.Route.Namespace, func(b *pattern.Budget) { groups = p.Groups(x.target.path, b) })
	return groups
}

// replaceAll is [pattern.Pattern.ReplaceAll] for an expression of a filter.
func (x *exchange) replaceAll(p *pattern.Pattern, text, template string) (result string, matched bool) {
	result = text
	x.evaluate(x.rule.Route.Namespace, func(b *pattern.Budget) { result, matched = p.ReplaceAll(text, template, b) })
	return result, matched
}
