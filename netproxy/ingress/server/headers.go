package server

import (
	"maps"
	"net/http"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

const proxyAuthorization, proxyAuthenticate = "Proxy-Authorization", "Proxy-Authenticate"

// Header values that all requests share, to save allocations.
var (
	emptyValue    = []string{""}
	trailersValue = []string{"trailers"}
	upgradeValue  = []string{"Upgrade"}
)

// prepareHeaders turns the request's headers into those for the backend, in place. It returns
// the protocol that the client wants to upgrade to, or "".
func (x *exchange) prepareHeaders() (upgrade string) {
	h := x.r.Header
	if x.r.ProtoMajor == 1 && httpguts.HeaderValuesContainsToken(h["Connection"], "Upgrade") {
		upgrade = h.Get("Upgrade")
		// Inside an h2c tunnel, a client could send requests that no rule has checked.
		if strings.Contains(strings.ToLower(upgrade), "h2") {
			upgrade = ""
		}
	}
	trailers := httpguts.HeaderValuesContainsToken(h["Te"], "trailers")
	x.proxyCredentials = h[proxyAuthorization]
	removeHopHeaders(h)
	for name := range h {
		if isForwardingHeader(name) && (!x.client.proxied || !keptFromTrustedProxy(name)) {
			delete(h, name)
		}
	}
	if upgrade != "" {
		h["Connection"] = upgradeValue
		h["Upgrade"] = []string{upgrade}
	}
	if trailers {
		h["Te"] = trailersValue
	}
	if _, ok := h["User-Agent"]; !ok {
		h["User-Agent"] = emptyValue // keeps net/http from adding its own
	}

	client := x.client.addrText()
	scheme := x.client.scheme()
	if x.client.addr.Is6() {
		client = `"[` + client + `]"`
	}
	// One allocation holds the values of X-Forwarded-Host, X-Forwarded-Port and Forwarded.
	values := []string{x.r.Host, strconv.Itoa(int(x.port())), "for=" + client + `;host="` + x.r.Host + `";proto=` + scheme[0]}
	h["X-Forwarded-For"], h["X-Real-Ip"] = x.client.addrHeader, x.client.addrHeader
	h["X-Forwarded-Proto"] = scheme
	h["Forwarded"] = values[2:]
	if h["X-Forwarded-Host"] == nil {
		h["X-Forwarded-Host"] = values[:1:1] // capped, so that an append cannot overwrite the next value
	}
	if h["X-Forwarded-Port"] == nil {
		h["X-Forwarded-Port"] = values[1:2:2]
	}
	return upgrade
}

// keptFromTrustedProxy reports whether a trusted proxy's value of a forwarding header goes to the backend unchanged.
func keptFromTrustedProxy(name string) bool {
	describesURL := name == "X-Forwarded-Host" || name == "X-Forwarded-Port" || name == "X-Forwarded-Prefix"
	return describesURL || setOnlyByOtherProxies(name)
}

// setOnlyByOtherProxies reports whether name is a forwarding header that this proxy never sets for a backend.
func setOnlyByOtherProxies(name string) bool {
	switch name {
	case "X-Forwarded-Uri", "X-Forwarded-Method", "X-Forwarded-Tls-Client-Cert", "X-Forwarded-Tls-Client-Cert-Info":
		return true
	}
	return false
}

// dashedName returns the canonical name with dashes for underscores, which CGI-style servers do not tell apart.
func dashedName(name string) string {
	return http.CanonicalHeaderKey(strings.ReplaceAll(name, "_", "-"))
}

// removeHeaders removes the headers whose [dashedName] names match.
func removeHeaders(h http.Header, matches func(name string) bool) {
	maps.DeleteFunc(h, func(name string, _ []string) bool { return matches(dashedName(name)) })
}

// restoreWebSocketNames undoes net/http's spelling of these names, which some peers do not accept.
func restoreWebSocketNames(h http.Header) {
	for name, values := range h {
		if rest, ok := strings.CutPrefix(name, "Sec-Websocket-"); ok {
			delete(h, name)
			h["Sec-WebSocket-"+rest] = values
		}
	}
}

// isForwardingHeader reports whether a backend could take a header for the proxy's statement
// about the client.
func isForwardingHeader(name string) bool {
	if name == "" || name[0] != 'X' {
		return name == "Forwarded" || name == "Proxy"
	}
	name = dashedName(name)
	switch name {
	case "X-Real-Ip", "X-Scheme", "X-Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Port", "X-Forwarded-Proto", "X-Forwarded-Protocol",
		"X-Forwarded-Scheme", "X-Forwarded-Ssl", "X-Forwarded-Server", "X-Forwarded-Prefix", "X-Forwarded-Client-Cert", "X-Original-Forwarded-For":
		return true
	}
	return setOnlyByOtherProxies(name)
}

// removeHopHeaders removes the headers that concern only one connection (RFC 9110, section 7.6.1).
func removeHopHeaders(h http.Header) {
	for _, value := range h["Connection"] {
		for name := range strings.SplitSeq(value, ",") {
			name = strings.TrimSpace(name)
			if !strings.EqualFold(name, "keep-alive") {
				h.Del(name)
			}
		}
	}
	for name := range h {
		switch name {
		case "Connection", "Keep-Alive", "Proxy-Connection", proxyAuthenticate, proxyAuthorization, "Te", "Trailer", "Transfer-Encoding", "Upgrade":
			delete(h, name)
		}
	}
}

// modifyHeaders applies m, which may be nil.
func modifyHeaders(h http.Header, m *table.HeaderModifier) {
	if m == nil {
		return
	}
	for name, value := range m.Set {
		h.Set(name, value)
	}
	for name, value := range m.Add {
		h.Add(name, value)
	}
	for _, name := range m.Remove {
		h.Del(name)
	}
}

// fieldCount returns how many fields m, which may be nil, adds at most.
func fieldCount(m *table.HeaderModifier) int {
	if m == nil {
		return 0
	}
	return len(m.Set) + len(m.Add)
}

func hasInvalidName(h http.Header) bool {
	for name := range h {
		if strings.Contains(name, " ") { // net/http rejects the other invalid characters
			return true
		}
	}
	return false
}

func isGRPC(r *http.Request) bool {
	kind := r.Header.Get("Content-Type")
	return r.ProtoMajor == 2 && strings.HasPrefix(kind, "application/grpc") && !strings.HasPrefix(kind, "application/grpc-web")
}
