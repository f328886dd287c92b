//go:build integration

package proxydiff

// Reasons for accepted differences between Troupe's proxy and nginx, which several cases use as exchange.why.
const (
	canonicalNames  = "header names are case-insensitive, and net/http does not keep their spelling"
	dotSegments     = "Troupe resolves dot segments, so that a backend cannot resolve them to a path that another rule protects"
	emptyBody       = "net/http decides by the method whether an empty body gets a length; both forms mean the same"
	expectation     = "Troupe lets the backend decide whether the client sends its body"
	forwarded       = "Troupe also replaces Forwarded, and does not set the headers that are specific to ingress-nginx"
	hopByHop        = "a proxy must remove the headers that Connection names (RFC 9110, section 7.6.1)"
	interim         = "Troupe skips interim responses; Debian's nginx takes the first for the final one and relays the remainder unparsed"
	invalidResponse = "the response is invalid, but nginx passes it on"
	noBody          = "net/http omits the headers that describe a body if the status allows none"
	pragma          = "net/http's parser adds the equivalent Cache-Control, which the proxy cannot tell from one that was sent"
	sameVersion     = "net/http responds with the client's version"
	streamed        = "Troupe streams a request's body; nginx stores it first and sends its length"
	trailers        = "nginx drops trailers"
	unfolded        = "a proxy may reject a folded line or join it (RFC 9112, section 5.2)"
)
