//go:build integration

package proxydiff

import (
	"strings"
	"testing"
)

// Each exchange runs through nginx and through Troupe's ingress proxy, and the results must be equal. For an accepted
// difference, why is the reason, and troupe is "what the backend received => what the client received". Messages are
// shown as START-LINE [HEADER] "BODY", and a proxy's own error page as only its status. The client at 127.0.0.1 sends
// "GET /" by default, to example.com on what the proxy treats as port 80. The backend always responds with 204. Headers
// such as X-Forwarded-For are compared only with forwarding: true. The named reasons are in reasons_test.go.

func TestRequestTargets(t *testing.T) {
	compare(t, []exchange{
		{name: "root"},
		{name: "escaped slash", request: get("/a%2Fb")},
		{name: "lower-case escapes", request: get("/a%2fb%c3%a4")},
		{name: "needless escapes", request: get("/%41%7E%2D")},
		{name: "escaped delimiters", request: get("/a%20b%3F%23%252F")},
		{name: "sub-delimiters", request: get("/!$&'()*+,=:@[]")},
		{name: "pipe", request: get("/a|b")},
		{name: "pipe and escaped slash", request: get("/a%2Fb|c")},
		{
			name: "pipe after two slashes", request: get("//a%2Fb|c"),
			why:    "net/http cannot send a raw target that starts with two slashes; the escaped form is equivalent",
			troupe: `GET //a%2Fb%7Cc => 204 No Content`,
		},
		{name: "braces", request: get("/{a}")},
		{name: "other punctuation", request: get(`/a^"<>`)},
		{
			name: "backslash", request: get(`/a%2Fb\c`),
			why:    "a backend could take a raw backslash for a slash, and serve a path that another rule protects",
			troupe: `GET /a%2Fb%5Cc => 204 No Content`,
		},
		{name: "UTF-8", request: get("/ä")},
		{name: "escaped Latin-1", request: get("/%E4")},
		{
			name: "number sign", request: get("/a#b"),
			why:    "a backend could cut the path at a raw #, and serve a path that another rule protects",
			troupe: `GET /a%23b => 204 No Content`,
		},
		{name: "semicolon", request: get("/a;v=1/b?c=1;d=2")},
		{name: "repeated slashes", request: get("//a///b//")},
		{name: "dots in names", request: get("/.a/..b/c../...")},
		{
			name: "dot segments", request: get("/a/./b/../c"),
			why:    dotSegments,
			troupe: `GET /a/c => 204 No Content`,
		},
		{
			name: "escaped dot segments", request: get("/a/%2e%2e%2Fc"),
			why:    dotSegments,
			troupe: `GET /c => 204 No Content`,
		},
		{
			name: "dot segments above the root", request: get("/../a"),
			why:    dotSegments,
			troupe: `GET /a => 204 No Content`,
		},
		{name: "empty query", request: get("/a?")},
		{name: "unusual query", request: get("/?b=%zz&&a={|}+ä%2f?&b")},
		{name: "invalid escape", request: get("/%zz")},
		{
			name: "escaped NUL", request: get("/a%00b"),
			why:    "the request is valid, so the backend decides",
			troupe: `GET /a%00b => 204 No Content`,
		},
		{name: "space", request: get("/a b")},
		{name: "long", request: get("/" + strings.Repeat("a", 7000))},
		{name: "absolute form", request: get("http://example.com/a%2Fb?c")},
		{name: "absolute form without a path", request: get("http://example.com")},
		{
			name: "absolute form with another host", request: get("http://other.example/a"),
			why:    "the target's host replaces Host (RFC 9112, section 3.2.2)",
			troupe: `GET /a [Host: other.example] => 204 No Content`,
		},
		{name: "no leading slash", request: get("a")},
		{name: "opaque URI", request: get("a:b")},
		{
			name: "asterisk", request: request("OPTIONS", "*"),
			why:    "the request is valid and addresses the proxy itself",
			troupe: `=> 200 OK [Content-Length: 0]`,
		},
		{name: "CONNECT", request: request("CONNECT", "/")},
		{
			name: "TRACE", request: request("TRACE", "/"),
			why:    "the request is valid, so the backend decides",
			troupe: `TRACE / => 204 No Content`,
		},
		{name: "WebDAV method", request: request("PROPFIND", "/")},
		{name: "HTTP2 escapes", http2: true, script: overHTTP2("GET", "/a%2fb//c?d=|", "")},
		{name: "HTTP2 pipe", http2: true, script: overHTTP2("GET", "/a%2Fb|c", "")},
	})
}

// Troupe limits a request's header to about 32 KiB, and sends the placeholder "_" for a missing Host.
func TestRequestHeaders(t *testing.T) {
	compare(t, []exchange{
		{name: "repeated", request: get("/", "X-A: 2", "X-B: 3", "X-A: 1")},
		{name: "repeated Cookie", request: get("/", "Cookie: b=1", `Cookie: a="x y";c`)},
		{
			name: "repeated User-Agent", request: get("/", "User-Agent: a", "User-Agent: b"),
			why:    "User-Agent must not be repeated, and net/http sends only the first",
			troupe: `GET / [User-Agent: a] => 204 No Content`,
		},
		{name: "empty value", request: get("/", "X-A:")},
		{name: "unusual value", request: get("/", "X-A:   ä  b\tc,,  ")},
		{
			name: "spelling", request: get("/", "SOAPAction: a", "x-api-key: b"),
			why:    canonicalNames,
			troupe: `GET / [Soapaction: a] [X-Api-Key: b] => 204 No Content`,
		},
		{
			name: "underscore", request: get("/", "Api_key: a"),
			why:    "nginx drops these valid headers",
			troupe: `GET / [Api_key: a] => 204 No Content`,
		},
		{
			name: "Pragma", request: get("/", "Pragma: no-cache"),
			why:    pragma,
			troupe: `GET / [Cache-Control: no-cache] [Pragma: no-cache] => 204 No Content`,
		},
		{name: "Pragma and Cache-Control", request: get("/", "Pragma: no-cache", "Cache-Control: no-cache")},
		{name: "end-to-end", request: get("/", "Authorization: Bearer a", "Accept-Encoding: br", "Range: bytes=1-", `If-None-Match: W/"a"`, "Via: 1.1 a")},
		{name: "Keep-Alive", request: get("/", "Connection: keep-alive", "Keep-Alive: timeout=5")},
		{
			name: "named in Connection", request: get("/", "Connection: X-A", "X-A: 1"),
			why:    hopByHop,
			troupe: `GET / => 204 No Content`,
		},
		{
			name: "TE", request: get("/", "TE: trailers, gzip"),
			why:    "Troupe relays trailers, and gRPC servers require this header",
			troupe: `GET / [Te: trailers] => 204 No Content`,
		},
		{name: "Proxy", request: get("/", "Proxy: a")},
		{
			name: "Proxy-Authorization", request: get("/", "Proxy-Authorization: Bearer a"),
			why:    "the credentials are meant for a proxy (RFC 9110, section 11.7.2)",
			troupe: `GET / => 204 No Content`,
		},
		{
			name: "forwarding", forwarding: true, request: get("/", "X-Forwarded-For: 192.0.2.1", "X-Real-IP: 192.0.2.1", "X-Forwarded-Proto: https", "Forwarded: for=192.0.2.1"),
			why:    forwarded,
			troupe: `GET / [Forwarded: for=127.0.0.1;host="example.com";proto=http] [X-Forwarded-For: 127.0.0.1] [X-Forwarded-Host: example.com] [X-Forwarded-Port: 80] [X-Forwarded-Proto: http] [X-Real-Ip: 127.0.0.1] => 204 No Content`,
		},
		{
			name: "forged X-Scheme", forwarding: true, request: get("/", "X-Scheme: https"),
			why:    forwarded,
			troupe: `GET / [Forwarded: for=127.0.0.1;host="example.com";proto=http] [X-Forwarded-For: 127.0.0.1] [X-Forwarded-Host: example.com] [X-Forwarded-Port: 80] [X-Forwarded-Proto: http] [X-Real-Ip: 127.0.0.1] => 204 No Content`,
		},
		{name: "Host spelling", request: head("GET / HTTP/1.1", "Host: Example.COM.:8080")},
		{name: "no Host", request: head("GET / HTTP/1.1")},
		{name: "empty Host", request: head("GET / HTTP/1.1", "Host:")},
		{name: "two Hosts", request: get("/", "Host: other.example")},
		{
			name: "folded", request: get("/", "X-A: 1", " 2"),
			why:    unfolded,
			troupe: `GET / [X-A: 1 2] => 204 No Content`,
		},
		{name: "NUL", request: get("/", "X-A: a\x00b")},
		{name: "bare line feeds", request: "GET / HTTP/1.1\n" + host + "\n\n"},
		{name: "large", request: get("/", "Cookie: "+strings.Repeat("a", 7000))},
		{
			name: "too large", request: get("/", "Cookie: "+strings.Repeat("a", 40000)),
			why:    "431 is the specific status (RFC 6585)",
			troupe: `=> 431`,
		},
		{
			name: "HTTP1.0", request: head("GET / HTTP/1.0", host),
			why:    sameVersion,
			troupe: `GET / => HTTP/1.0 204 No Content`,
		},
		{
			name: "HTTP1.0 without Host", request: head("GET / HTTP/1.0"),
			why:    sameVersion,
			troupe: `GET / [Host: _] => HTTP/1.0 204 No Content`,
		},
		{
			name: "HTTP2 cookies", http2: true, script: overHTTP2("GET", "/", "", "Cookie: b=1; a=2", "Cookie: c=3"),
			why:    canonicalNames,
			troupe: `GET / [Cookie: b=1; a=2; c=3] => HTTP/2 204`,
		},
	})
}

// chunked is the Transfer-Encoding header, and chunks is "hello" in two chunks. pipeline sends its requests on one
// connection, and "aborted" means that one got no complete response.
func TestRequestBodies(t *testing.T) {
	expectContinue := func(c *client) {
		c.open(post("Content-Length: 5", "Expect: 100-continue"))
		c.read("POST")
		c.send("hello")
		c.read("POST")
	}
	compare(t, []exchange{
		{name: "small", request: post("Content-Length: 5") + "hello"},
		{name: "large", request: post("Content-Length: 500000") + strings.Repeat("hello", 100000)},
		{name: "GET with a body", request: get("/", "Content-Length: 5") + "hello"},
		{name: "POST with length 0", request: post("Content-Length: 0")},
		{
			name: "GET with length 0", request: get("/", "Content-Length: 0"),
			why:    emptyBody,
			troupe: `GET / => 204 No Content`,
		},
		{name: "DELETE with length 0", request: request("DELETE", "/", "Content-Length: 0")},
		{
			name: "POST without a length", request: post(),
			why:    emptyBody,
			troupe: `POST / [Content-Length: 0] => 204 No Content`,
		},
		{name: "DELETE without a length", request: request("DELETE", "/")},
		{
			name: "chunked", request: post(chunked) + chunks,
			why:    streamed,
			troupe: `POST / [Transfer-Encoding: chunked] "hello" => 204 No Content`,
		},
		{
			name: "chunk extension", request: post(chunked) + "5;a=b\r\nhello\r\n0\r\n\r\n",
			why:    streamed,
			troupe: `POST / [Transfer-Encoding: chunked] "hello" => 204 No Content`,
		},
		{
			name: "no chunks", request: post(chunked) + "0\r\n\r\n",
			why:    streamed,
			troupe: `POST / [Transfer-Encoding: chunked] => 204 No Content`,
		},
		{
			name: "trailer", request: post(chunked, "Trailer: X-Sum") + "5\r\nhello\r\n0\r\nX-Sum: 1\r\n\r\n",
			why:    trailers,
			troupe: `POST / [Trailer: X-Sum] [Transfer-Encoding: chunked] "hello" [X-Sum: 1] => 204 No Content`,
		},
		{
			name: "Expect", script: expectContinue,
			why:    expectation,
			troupe: `POST / [Content-Length: 5] [Expect: 100-continue] "hello" => 100 Continue; 204 No Content`,
		},
		{
			name: "unknown expectation", request: get("/", "Expect: other"),
			why:    "a server may reject it (RFC 9110, section 10.1.1)",
			troupe: `=> 417`,
		},
		{
			name: "length and chunked", script: pipeline(post("Content-Length: 3", chunked)+chunks, get("/next")),
			why:    "a server may ignore the length if it then closes the connection (RFC 9112, section 6.1)",
			troupe: `POST / [Transfer-Encoding: chunked] "hello" => 204 No Content; aborted`,
		},
		{name: "different lengths", request: post("Content-Length: 5", "Content-Length: 3") + "hello"},
		{
			name: "equal lengths", request: post("Content-Length: 5", "Content-Length: 5") + "hello",
			why:    "a recipient may merge equal lengths (RFC 9110, section 8.6)",
			troupe: `POST / [Content-Length: 5] "hello" => 204 No Content`,
		},
		{name: "signed length", request: post("Content-Length: +5") + "hello"},
		{name: "space before the colon", request: post("Transfer-Encoding : chunked") + chunks},
		{name: "unknown coding", request: post("Transfer-Encoding: gzip, chunked") + chunks},
		{name: "invalid chunk size", request: post(chunked) + "x\r\nhello\r\n0\r\n\r\n"},
		{
			name: "HTTP1.0 chunked", script: pipeline(head("POST / HTTP/1.0", host, "Connection: keep-alive", chunked), get("/next")),
			why:    "net/http hides the header from the proxy, which must still close the connection (RFC 9112, section 6.1)",
			troupe: `POST / [Content-Length: 0] => HTTP/1.0 204 No Content; aborted`,
		},
		{name: "HTTP2 body", http2: true, script: overHTTP2("POST", "/", "hello")},
		{name: "HTTP2 empty body", http2: true, script: overHTTP2("POST", "/", "")},
	})
}
