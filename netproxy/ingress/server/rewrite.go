package server

import (
	"cmp"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// maxExpansion bounds a rewritten path, and the text that the variables and groups of one template may produce.
const maxExpansion = 128 << 10

// rewrite applies a rewrite, which may be nil. It responds and returns false if the result is invalid.
func (x *exchange) rewrite(rewrite *table.PathRewrite) bool {
	switch {
	case rewrite == nil:
		return true
	case rewrite.Prefix:
		rest := x.target.rawPath
		matched := strings.TrimRight(x.rule.Match.Path, "/")
		if strings.HasPrefix(x.target.path, matched) {
			rest = x.target.rawSuffix(matched)
		}
		return x.setPath(escapePath(strings.TrimRight(rewrite.Value, "/")) + rest)
	case x.rule.pattern == nil:
		return x.setPath(escapePath(rewrite.Value))
	}
	groups := x.pathGroups(x.rule.pattern)
	pathTemplate := x.rewriteQuery(rewrite.Value, groups) // also changes x.target.query
	return x.setPath(x.expand(escapePath(pathTemplate), groups, escapePath))
}

// rewriteQuery puts a template's query before the request's, and returns the rest of the template.
func (x *exchange) rewriteQuery(template string, groups []string) string {
	template, dropQuery := strings.CutSuffix(template, "?") // as in nginx, a final "?" drops the request's query
	if dropQuery {
		x.target.query = ""
	}
	template, query, _ := strings.Cut(template, "?")
	if query != "" {
		added := x.expand(query, groups, url.QueryEscape)
		original := strings.TrimPrefix(x.target.query, "?")
		x.target.query = "?" + strings.TrimSuffix(added+"&"+original, "&")
	}
	return template
}

// setPath replaces the path for the backend. It responds and returns false if the path is invalid.
func (x *exchange) setPath(raw string) bool {
	if len(raw) > maxExpansion {
		return x.refuse(http.StatusRequestURITooLong)
	}
	t, ok := x.target.withPath(raw)
	if !ok {
		return x.refuse(http.StatusBadRequest)
	}
	x.target = t
	return x.withinBudget()
}

var placeholder = regexp.MustCompile(`\$[1-9]|` + table.Variables.String())

// expand replaces [table.Variables] in template, and $1 to $9 by the escaped groups.
func (x *exchange) expand(template string, groups []string, escape func(string) string) string {
	size := 0
	return placeholder.ReplaceAllStringFunc(template, func(name string) (value string) {
		switch n := int(name[1] - '0'); {
		case size > maxExpansion:
			x.regexpBudget = -1 // exhausted, so withinBudget refuses the request
		case n > 9: // a letter follows the $
			value = x.variable(name[1:])
		case n < len(groups):
			value = escape(groups[n])
		}
		size += len(value)
		return value
	})
}

// expandVariables is expand for a template without groups.
func (x *exchange) expandVariables(template string) string { return x.expand(template, nil, nil) }

// variable returns the value of an nginx variable.
func (x *exchange) variable(name string) string {
	switch name {
	case "scheme", "pass_access_scheme":
		return x.client.schemeName()
	case "host":
		return x.host
	case "http_host", "best_http_host":
		return x.r.Host
	case "request_uri":
		return x.requested.String()
	case "escaped_request_uri":
		return url.QueryEscape(x.requested.String())
	case "request_method":
		return x.r.Method
	}
	return x.client.addrText() // remote_addr
}

// redirect responds with a redirect.
func (x *exchange) redirect(to *table.Redirect) {
	if to.URL != "" {
		var groups []string
		if x.rule.pattern != nil {
			groups = x.pathGroups(x.rule.pattern)
		}
		template := to.URL
		query := ""
		if to.KeepQuery {
			template = x.rewriteQuery(template, groups)
			query = x.target.query
		}
		x.redirectTo(to.Status, x.expand(template, groups, escapePath)+query)
		return
	}
	port := to.Port
	if port == 0 && to.Scheme == "" {
		port = x.port()
	}
	if x.rewrite(to.Path) {
		scheme := cmp.Or(to.Scheme, x.client.schemeName())
		host := cmp.Or(to.Host, x.host)
		x.redirectTo(to.Status, origin(scheme, host, port)+x.target.String())
	}
}

func (x *exchange) redirectTo(status int, location string) {
	if x.withinBudget() {
		x.w.Header().Set("Location", location)
		modifyHeaders(x.w.Header(), x.rule.ResponseHeaders)
		x.writeHeader(status)
	}
}

// origin omits a port that is 0 or the scheme's default.
func origin(scheme, host string, port uint16) string {
	isDefaultPort := port == 80 && scheme == "http" || port == 443 && scheme == "https"
	if port == 0 || isDefaultPort {
		return scheme + "://" + host
	}
	return scheme + "://" + host + ":" + strconv.Itoa(int(port))
}
