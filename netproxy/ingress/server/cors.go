package server

import (
	"net/http"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/troupe-sh/troupe/internal/pattern"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// cors is a compiled [table.CORS].
type cors struct {
	*table.CORS
	patterns []*pattern.Pattern
}

func newCORS(spec *table.CORS) (filter, error) {
	patterns, err := compilePatterns(spec.OriginPatterns, pattern.Anywhere)
	return cors{spec, patterns}.filter, err
}

// filter arranges for the CORS headers to be added to the response. It answers a preflight request itself, and
// then returns false.
func (c cors) filter(x *exchange) bool {
	origin := x.header.Get("Origin")
	var allowed string
	x.evaluate(x.rule.Route.Namespace, func(b *pattern.Budget) { allowed = c.allowedOrigin(origin, b) })
	if !x.withinBudget() { // the patterns took too much work, and the request has been refused
		return false
	}
	x.onResponse = append(x.onResponse, func(h http.Header) {
		if allowed != "*" {
			addVary(h, "Origin")
		}
		if allowed != "" {
			c.allow(h, allowed, x.header)
		}
	})
	isOptions := x.r.Method == http.MethodOptions
	isPreflight := isOptions && origin != "" && x.header.Get("Access-Control-Request-Method") != ""
	switch {
	case c.AllOptions && isOptions && allowed != "":
		x.writeHeader(http.StatusNoContent)
	case !c.AllOptions && isPreflight:
		x.writeHeader(http.StatusOK)
	default:
		return true
	}
	return false
}

// allowedOrigin returns the value of Access-Control-Allow-Origin, or "".
func (c cors) allowedOrigin(origin string, budget *pattern.Budget) string {
	if slices.Contains(c.Origins, "*") {
		return "*"
	}
	scheme, host, _ := strings.Cut(origin, "://")
	_, domain, _ := strings.Cut(host, ".")
	wildcard := scheme + "://*." + domain
	if slices.ContainsFunc(c.Origins, func(o string) bool { return strings.EqualFold(o, origin) || strings.EqualFold(o, wildcard) }) ||
		slices.ContainsFunc(c.patterns, func(p *pattern.Pattern) bool { return p.Match(origin, budget) }) {
		return origin
	}
	return ""
}

func (c cors) allow(response http.Header, origin string, request http.Header) {
	set := func(name, value string) {
		if value != "" {
			response.Set("Access-Control-"+name, value)
		}
	}
	set("Allow-Origin", origin)
	set("Allow-Methods", c.Methods)
	set("Allow-Headers", c.Headers)
	set("Expose-Headers", c.Expose)
	set("Max-Age", c.MaxAge)
	if !c.Credentials {
		return
	}
	// With credentials, browsers take "*" literally.
	set("Allow-Credentials", "true")
	if c.Methods == "*" {
		set("Allow-Methods", request.Get("Access-Control-Request-Method"))
	}
	if c.Headers == "*" {
		set("Allow-Headers", request.Get("Access-Control-Request-Headers"))
	}
}

func addVary(h http.Header, name string) {
	if !httpguts.HeaderValuesContainsToken(h["Vary"], name) {
		h.Add("Vary", name)
	}
}
