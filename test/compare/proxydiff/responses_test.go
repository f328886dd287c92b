//go:build integration

package proxydiff

import (
	"strings"
	"testing"
)

// The backend sends replies through nginx and through Troupe's ingress proxy, and the results must be equal. For an
// accepted difference, why is the reason, and troupe is "what the backend received => what the client received".
// Messages are shown as START-LINE [HEADER] "BODY", with a length and checksum for long text. A proxy's own error page,
// which lacks the header fromBackend, is shown as only its status. The default request is "GET /". ok and noContent
// build the head of a 200 and a 204 response, and chunks is "hello" in two chunks. twoClients adds a request from
// another client, which reveals a corrupted backend connection. The named reasons are in reasons_test.go.

var hello = ok("Content-Length: 5") + "hello"

func TestResponses(t *testing.T) {
	hints := head("HTTP/1.1 103 Early Hints", "Link: </a>")
	compare(t, []exchange{
		{name: "no Content-Type", replies: sends(ok("Content-Length: 6") + "<html>")},
		{name: "empty", replies: sends(ok("Content-Length: 0"))},
		{name: "large", replies: sends(ok("Content-Length: 500000") + strings.Repeat("hello", 100000))},
		{name: "chunked", replies: sends(ok(chunked) + chunks)},
		{
			name: "trailer", replies: sends(ok(chunked, "Trailer: X-Sum") + "5\r\nhello\r\n0\r\nX-Sum: 1\r\n\r\n"),
			why:    trailers,
			troupe: `GET / => 200 OK [Trailer: X-Sum] [Transfer-Encoding: chunked] "hello" [X-Sum: 1]`,
		},
		{name: "ended by close", replies: sendsAndCloses(head("HTTP/1.0 200 OK") + "hello")},
		{
			name: "chunked to HTTP1.0", request: head("GET / HTTP/1.0", host), replies: sends(ok(chunked) + chunks),
			why:    sameVersion,
			troupe: `GET / => HTTP/1.0 200 OK "hello"`,
		},
		{name: "chunked to HTTP2", http2: true, script: overHTTP2("GET", "/", ""), replies: sends(ok(chunked, "Keep-Alive: timeout=5") + chunks)},
		{name: "Content-Encoding", replies: sends(ok("Content-Encoding: gzip", "Content-Length: 5") + "hello")},
		{name: "HEAD", script: pipeline(request("HEAD", "/"), get("/next")), replies: sends(ok("Content-Length: 5"))},
		{name: "HEAD chunked", script: pipeline(request("HEAD", "/"), get("/next")), replies: sends(ok(chunked))},
		{
			name: "204 with a length", replies: sends(noContent("Content-Length: 0")),
			why:    noBody,
			troupe: `GET / => 204 No Content`,
		},
		{name: "304", script: twoClients, replies: sends(head("HTTP/1.1 304 Not Modified", "Vary: Accept"))},
		{
			name: "304 with a length", replies: sends(head("HTTP/1.1 304 Not Modified", "Content-Length: 5", "Content-Type: text/plain")),
			why:    noBody,
			troupe: `GET / => 304 Not Modified`,
		},
		{name: "206", replies: sends(head("HTTP/1.1 206 Partial Content", "Content-Range: bytes 0-1/5", "Content-Length: 2") + "he")},
		{name: "redirect", replies: sends(head("HTTP/1.1 302 Found", "Location: /a/../b|c", "Content-Length: 0"))},
		{name: "error page", replies: sends(head("HTTP/1.1 503 Service Unavailable", fromBackend, "Content-Length: 4") + "busy")},
		{
			name: "reason phrase", replies: sends(head("HTTP/1.1 200 Fine", "Content-Length: 0")),
			why:    "net/http writes the standard phrase, and clients should ignore it (RFC 9112, section 4)",
			troupe: `GET / => 200 OK [Content-Length: 0]`,
		},
		{name: "cookies", replies: sends(noContent("Set-Cookie: b=1; Path=/", `Set-Cookie: a="ä, b"`))},
		{
			name: "header spelling", replies: sends(noContent(`ETag: "a"`, "WWW-Authenticate: Basic", "x-a: 1")),
			why:    canonicalNames,
			troupe: `GET / => 204 No Content [Etag: "a"] [Www-Authenticate: Basic] [X-A: 1]`,
		},
		{
			name: "response Pragma", replies: sends(noContent("Pragma: no-cache")),
			why:    pragma,
			troupe: `GET / => 204 No Content [Cache-Control: no-cache] [Pragma: no-cache]`,
		},
		{
			name: "hop-by-hop", replies: sends(noContent("Connection: X-A", "X-A: 1", "Keep-Alive: timeout=5")),
			why:    hopByHop,
			troupe: `GET / => 204 No Content`,
		},
		{
			name: "X-Accel-Buffering", replies: sends(noContent("X-Accel-Buffering: no")),
			why:    "the header is an instruction to nginx, which may run in front of Troupe",
			troupe: `GET / => 204 No Content [X-Accel-Buffering: no]`,
		},
		{
			name: "large header", replies: sends(noContent("Set-Cookie: " + strings.Repeat("a", 7000))),
			why:    "ingress-nginx limits a response's header to 4 KiB",
			troupe: `GET / => 204 No Content [Set-Cookie… 7012 bytes, CRC 0dffe60f]`,
		},
		{
			name: "unrequested 100", replies: sendsAndCloses(head("HTTP/1.1 100 Continue") + hello),
			why:    interim,
			troupe: `GET / => 200 OK [Content-Length: 5] "hello"`,
		},
		{
			name: "early hints", replies: sendsAndCloses(hints + hello),
			why:    interim,
			troupe: `GET / => 200 OK [Content-Length: 5] "hello"`,
		},
		{name: "many 1xx", script: finalResponse, replies: sendsAndCloses(strings.Repeat(head("HTTP/1.1 102 Processing"), 50) + hello)},
	})
}

// finalResponse sends a request, and records only the last response.
func finalResponse(c *client) {
	c.do(get("/"))
	c.received = c.received[len(c.received)-1:]
}

func TestInvalidResponses(t *testing.T) {
	compare(t, []exchange{
		{name: "none", script: twoClients, replies: sendsAndCloses("")},
		{name: "reset", script: twoClients, replies: []reply{{then: reset}}},
		{name: "incomplete header", replies: sendsAndCloses("HTTP/1.1 200 OK\r\nX-A: 1")},
		{name: "short body", script: twoClients, replies: sendsAndCloses(ok("Content-Length: 9") + "hello")},
		{name: "short body to HTTP2", http2: true, script: overHTTP2("GET", "/", ""), replies: sendsAndCloses(ok("Content-Length: 9") + "hello")},
		{name: "no last chunk", script: twoClients, replies: sendsAndCloses(ok(chunked) + "5\r\nhello\r\n")},
		{name: "invalid chunk", script: twoClients, replies: sends(ok(chunked) + "5\r\nhello\r\nx\r\n")},
		{name: "overlong body", script: twoClients, replies: sends(hello + " world")},
		{name: "two responses", script: twoClients, replies: sends(hello + hello)},
		{name: "body after HEAD", script: func(c *client) { c.do(request("HEAD", "/"), get("/next")) }, replies: sends(hello)},
		{name: "body after 204", script: twoClients, replies: sends(noContent() + hello)},
		{
			name: "not HTTP", replies: sendsAndCloses("hello\r\n\r\n"),
			why:    invalidResponse,
			troupe: `GET / => 502`,
		},
		{
			name: "status 099", replies: sendsAndCloses(head("HTTP/1.1 099 Low", "Content-Length: 0")),
			why:    invalidResponse,
			troupe: `GET / => 502`,
		},
		{
			name: "status is no number", replies: sendsAndCloses(head("HTTP/1.1 abc OK", "Content-Length: 0")),
			why:    invalidResponse,
			troupe: `GET / => 502`,
		},
		{
			name: "unrequested 101", replies: sendsAndCloses(switching()),
			why:    invalidResponse,
			troupe: `GET / => 502`,
		},
		{name: "line feeds only", replies: sends("HTTP/1.1 200 OK\nContent-Length: 5\n\nhello")},
		{
			name: "header without a colon", replies: sends(noContent("Hello")),
			why:    invalidResponse,
			troupe: `GET / => 502`,
		},
		{name: "space in a header name", replies: sends(noContent("X A: 1"))},
		{name: "space after Transfer-Encoding", replies: sendsAndCloses(ok("Transfer-Encoding : chunked") + chunks)},
		{name: "NUL in a header", replies: sends(noContent("X-A: a\x00b"))},
		{
			name: "folded header", replies: sends(noContent("X-A: 1", " 2")),
			why:    unfolded,
			troupe: `GET / => 204 No Content [X-A: 1 2]`,
		},
		{name: "oversized header", replies: sends(noContent("X-A: " + strings.Repeat("a", 300000)))},
		{
			name: "conflicting lengths", replies: sendsAndCloses(ok("Content-Length: 3", "Content-Length: 5") + "hello"),
			why:    invalidResponse,
			troupe: `GET / => 502`,
		},
		{
			name: "negative length", replies: sendsAndCloses(ok("Content-Length: -1") + "hello"),
			why:    invalidResponse,
			troupe: `GET / => 502`,
		},
		{name: "chunked with a length", replies: sends(ok("Content-Length: 3", chunked) + chunks)},
	})
}
