package server

import (
	"context"
	"errors"
	"time"

	"github.com/miekg/dns"
)

const (
	// forwardTimeout is shorter than the 5 seconds after which glibc and musl give up on a query.
	forwardTimeout = 4500 * time.Millisecond
	// failoverDelay is a resolver's head start over the next one. CoreDNS waits as long.
	failoverDelay = 2 * time.Second
)

var errNoUpstream = errors.New("the host has no upstream resolver other than the cluster DNS")

// attempt is the result of querying one resolver.
type attempt struct {
	upstream *upstream
	response *dns.Msg
	err      error
}

// queryInOrder returns the first usable response to q, or else the last error response. It moves on
// to the next resolver after a failure or failoverDelay, but keeps listening to the earlier ones.
// It calls beforeQuery for each resolver that it tries.
//
// Every query starts from the top, because the first resolver may know names that the others do not.
func queryInOrder(upstreams []*upstream, q question, beforeQuery func(*upstream)) attempt {
	if len(upstreams) == 0 {
		return attempt{err: errNoUpstream}
	}
	ctx, cancel := context.WithTimeout(context.Background(), forwardTimeout)
	defer cancel()
	untried := reachableFirst(upstreams, q)
	results := make(chan attempt, len(untried))
	var (
		current  *upstream
		pending  int
		failover <-chan time.Time // nil if no resolver is left
		rejected attempt          // the last response that was an error or a referral
		errs     []error
	)
	startNext := func() {
		u := untried[0]
		current = u
		untried = untried[1:]
		failover = nil
		if len(untried) > 0 {
			failover = time.After(failoverDelay)
		}
		pending++
		beforeQuery(u)
		go func() {
			m, err := u.query(ctx, q)
			results <- attempt{u, m, err}
		}()
	}
	startNext()
	for pending > 0 {
		select {
		case <-failover:
			current.checkHealth(rootQuestion) // is the resolver down, or only this name slow?
			startNext()
		case a := <-results:
			pending--
			switch {
			case a.err != nil:
				errs = append(errs, a.err)
			case isFailure(a.response) || isReferral(a.response):
				rejected = a
			default:
				return a
			}
			if a.upstream == current && len(untried) > 0 {
				startNext()
			}
		}
	}
	if rejected.response != nil {
		return rejected
	}
	return attempt{err: errors.Join(errs...)}
}

// reachableFirst moves unreachable resolvers to the end, and checks whether they have recovered.
// The check uses the client's question, so that a resolver that drops rootQuestion can recover too.
func reachableFirst(upstreams []*upstream, q question) []*upstream {
	var reachable, unreachable []*upstream
	for _, u := range upstreams {
		if u.unreachable() {
			u.checkHealth(q)
			unreachable = append(unreachable, u)
		} else {
			reachable = append(reachable, u)
		}
	}
	return append(reachable, unreachable...)
}
