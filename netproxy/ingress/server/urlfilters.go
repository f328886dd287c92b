package server

import (
	"net/http"
	"strconv"
	"strings"

	"github.com/troupe-sh/troupe/internal/pattern"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// This file has the filters that redirect a request or change its path. A filter returns true to pass the
// request on, and false if it has responded.

func redirectScheme(spec *table.RedirectScheme) filter {
	return func(x *exchange) bool {
		afterIPv6 := x.r.Host[strings.LastIndexByte(x.r.Host, ']')+1:] // all of Host, unless it has an IPv6 address
		_, portText, _ := strings.Cut(afterIPv6, ":")
		port, _ := strconv.ParseUint(portText, 10, 16) // 0 without a port
		to := origin(spec.Scheme, x.host, spec.Port)
		if to == origin(x.forwardedScheme(), x.host, uint16(port)) {
			return true
		}
		x.redirectTo(redirectStatus(x.r.Method, spec.Permanent), to+x.target.String())
		return false
	}
}

func redirectURL(spec *table.RedirectURL) (filter, error) {
	p, err := pattern.Compile(spec.Pattern, pattern.Anywhere)
	return func(x *exchange) bool {
		from := x.client.schemeName() + "://" + x.r.Host + x.target.canonicalPath() + x.target.query
		to, _ := x.replaceAll(p, from, spec.Template)
		if to != from {
			x.redirectTo(redirectStatus(x.r.Method, spec.Permanent), to)
		}
		return to == from
	}, err
}

// redirectStatus returns a status after which a client keeps its method.
func redirectStatus(method string, permanent bool) int {
	switch get := method == http.MethodGet; {
	case permanent && get:
		return http.StatusMovedPermanently
	case permanent:
		return http.StatusPermanentRedirect
	case get:
		return http.StatusFound
	}
	return http.StatusTemporaryRedirect
}

func stripPrefix(spec *table.StripPrefix) (filter, error) {
	patterns, err := compilePatterns(spec.Patterns, pattern.Start)
	strip := func(x *exchange, prefix string) bool {
		x.header.Add("X-Forwarded-Prefix", escapePath(prefix))
		return x.setPath(x.target.rawSuffix(prefix))
	}
	return func(x *exchange) bool {
		for _, prefix := range spec.Prefixes {
			if strings.HasPrefix(x.target.path, prefix) {
				return strip(x, prefix)
			}
		}
		for _, p := range patterns {
			if groups := x.pathGroups(p); groups != nil && groups[0] != "" { // group 0 is the whole match
				return strip(x, groups[0])
			}
		}
		return true
	}, err
}

func replacePath(spec *table.Replacement) (filter, error) {
	p, err := pattern.Compile(spec.Pattern, pattern.Anywhere)
	return func(x *exchange) bool {
		path, matched := x.replaceAll(p, x.target.canonicalPath(), spec.Template)
		if !matched {
			return true
		}
		x.header.Set("X-Replaced-Path", x.target.rawPath)
		return x.setPath(path)
	}, err
}
