package server

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"strconv"

	"github.com/troupe-sh/troupe/internal/pattern"
	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// chain is a compiled [table.Chain]: the filters that a request passes in order.
type chain struct {
	serial        uint64 // differs between versions
	namespace     string
	ssoNamespaces []string // other namespaces that may serve its authentication server
	filters       []filter
}

// filter is a compiled [table.Filter]. It returns false if it has responded.
type filter func(*exchange) bool

func compileChain(name string, spec *table.Chain) (*chain, error) {
	c := &chain{serial: rand.Uint64(), namespace: spec.Namespace, ssoNamespaces: spec.SSONamespaces}
	for i, f := range spec.Filters {
		compiled, err := compileFilter(f, name+"#"+strconv.Itoa(i), spec.Namespace)
		if err != nil {
			return nil, err
		}
		c.filters = append(c.filters, compiled)
	}
	return c, nil
}

// compileFilter compiles the one field of f that is set. id identifies the filter's rate limit counters.
func compileFilter(f table.Filter, id, namespace string) (filter, error) {
	switch {
	case f.Include != "":
		return func(x *exchange) bool { return x.runChain(f.Include) }, nil
	case f.Sources != nil:
		return restrictSources(f.Sources), nil
	case f.RateLimit != nil:
		return limitRate(id, f.RateLimit), nil
	case f.BasicAuth != nil:
		return requirePassword(f.BasicAuth), nil
	case f.ForwardAuth != nil:
		return newForwardAuth(namespace, f.ForwardAuth)
	case f.MaxBodyBytes != 0:
		return func(x *exchange) bool { return x.limitBody(f.MaxBodyBytes) }, nil
	case f.RedirectScheme != nil:
		return redirectScheme(f.RedirectScheme), nil
	case f.RedirectURL != nil:
		return redirectURL(f.RedirectURL)
	case f.StripPrefix != nil:
		return stripPrefix(f.StripPrefix)
	case f.AddPrefix != "":
		prefix := escapePath(f.AddPrefix)
		return func(x *exchange) bool { return x.setPath(prefix + x.target.rawPath) }, nil
	case f.ReplacePath != nil:
		return replacePath(f.ReplacePath)
	case f.Headers != nil:
		return changeHeaders(f.Headers), nil
	case f.CORS != nil:
		return newCORS(f.CORS)
	case f.Compress != nil:
		return func(x *exchange) bool { x.compress = f.Compress; return true }, nil
	}
	return nil, errors.New("a filter is empty")
}

// runChain returns false if a filter has responded.
func (x *exchange) runChain(name string) bool {
	c := x.table.chains[name]
	if c == nil {
		x.err = fmt.Errorf("%s is missing or invalid", name)
		return x.refuse(http.StatusServiceUnavailable)
	}
	if x.tenant == nil { // the first chain decides which namespace's resource limits apply
		x.tenant = x.table.tenants[c.namespace]
	}
	for _, f := range c.filters {
		if !f(x) || !x.withinBudget() { // withinBudget responds if regular expressions have taken too much work
			return false
		}
	}
	return true
}

func compilePatterns(expressions []string, anchor pattern.Anchor) (all []*pattern.Pattern, _ error) {
	for _, expression := range expressions {
		p, err := pattern.Compile(expression, anchor)
		if err != nil {
			return nil, err
		}
		all = append(all, p)
	}
	return all, nil
}

func restrictSources(spec *table.SourceRanges) filter {
	return func(x *exchange) bool {
		addr := x.client.addr
		if spec.Peer {
			addr = x.peer.addr
		}
		addressDenied := contains(spec.Deny, addr) || len(spec.Allow) > 0 && !x.isAllowed(addr, spec.Allow)
		bypassedProxy := spec.Forwarded && !x.client.forwarded
		if addressDenied || bypassedProxy {
			x.refusal = outcome.Denied
			return x.refuse(cmp.Or(spec.Status, http.StatusForbidden))
		}
		return true
	}
}

// comesFrom reports whether the client has the privileges of an address in ranges.
func (x *exchange) comesFrom(ranges []netip.Prefix) bool { return x.isAllowed(x.client.addr, ranges) }

// isAllowed reports whether ranges have addr, an address of the request. It is false for another proxy's
// request to an authentication server, because a tenant could otherwise borrow a node's address.
func (x *exchange) isAllowed(addr netip.Addr, ranges []netip.Prefix) bool {
	return contains(ranges, addr) && !x.table.isAuthRequest(x.r.Header)
}

func changeHeaders(spec *table.Headers) filter {
	cost := fieldBytes * (fieldCount(spec.Request) + fieldCount(spec.Response)) // requests share the text
	removesProxyCredentials := spec.Request != nil && slices.ContainsFunc(spec.Request.Remove, func(name string) bool { return dashedName(name) == proxyAuthorization })
	return func(x *exchange) bool {
		if !x.hold(cost) {
			return false
		}
		modifyHeaders(x.header, spec.Request)
		if removesProxyCredentials {
			x.proxyCredentials = nil
		}
		if x.header["Host"] != nil {
			x.backendHost = x.header.Get("Host")
			delete(x.header, "Host")
		}
		x.onResponse = append(x.onResponse, func(h http.Header) {
			modifyHeaders(h, spec.Response)
			if spec.HSTS != "" && x.client.secure {
				h.Set("Strict-Transport-Security", spec.HSTS)
			}
		})
		return true
	}
}
