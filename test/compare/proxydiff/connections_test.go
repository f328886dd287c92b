//go:build integration

package proxydiff

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
)

// Each exchange runs through nginx and through Troupe's ingress proxy, and the results must be equal. For an accepted
// difference, why is the reason, and troupe is "what the backend received => what the client received". Messages are
// shown as START-LINE [HEADER] "BODY". script drives the client, and replies are the backend's reactions in order,
// after which it responds with 204. A reply is sent before the request's body is read if early is set, and is followed
// by its then. unbuffered turns off nginx's request buffering. hello is a complete 200 response. The types are in
// compare_test.go and backend_test.go.

func TestConnections(t *testing.T) {
	upload := post("Content-Length: 5") + "hello"
	denied := head("HTTP/1.1 403 Forbidden", fromBackend, "Connection: close", "Content-Length: 2") + "no"
	closesOnReuse := []reply{{text: noContent()}, {then: hangUp}}
	strayBytes := func(text string) func(*backendConn) {
		return func(b *backendConn) { _, _ = io.WriteString(b, text) }
	}
	compare(t, []exchange{
		{name: "pipelining", script: pipeline(get("/1"), upload, get("/3")), replies: sends(hello)},
		{name: "empty line after a body", script: pipeline(upload+"\r\n", get("/next"))},
		{name: "half-close while waiting", script: halfCloseWhileWaiting, replies: sends("")},
		{name: "half-close within a body", script: halfCloseWithinBody},
		{name: "stray bytes when idle", script: whenIdle(strayBytes("hello"), get("/next"))},
		{name: "stray response when idle", script: whenIdle(strayBytes(hello), get("/next"))},
		{name: "408 when idle", script: whenIdle(strayBytes(head("HTTP/1.1 408 Request Timeout")), upload)},
		{name: "closed when idle", script: whenIdle(func(b *backendConn) { _ = b.CloseWrite() }, upload)},
		{name: "closed on reuse by GET", script: pipeline(get("/"), get("/next")), replies: closesOnReuse},
		{name: "closed on reuse by POST", script: pipeline(get("/"), upload), replies: closesOnReuse},
		{name: "closed on reuse by DELETE", script: pipeline(get("/"), request("DELETE", "/")), replies: closesOnReuse},
		{name: "response during an upload", unbuffered: true, request: post("Content-Length: 500000") + strings.Repeat("a", 20000), replies: []reply{{text: denied, early: true, then: discard}}},
		// No case closes the backend during an upload: timing then decides between 403 and 502, in both proxies.
		{
			name: "response instead of 100", unbuffered: true, request: post("Content-Length: 5", "Expect: 100-continue"), replies: []reply{{text: denied, early: true, then: discard}},
			why:    expectation,
			troupe: `POST / [Content-Length: 5] [Expect: 100-continue] => 403 Forbidden [Content-Length: 2] [X-From: backend] "no"`,
		},
		{name: "event stream", script: readFirstChunk, replies: sends(ok(chunked, "Content-Type: text/event-stream") + "5\r\nhello\r\n")},
	})
}

func TestUpgrades(t *testing.T) {
	tunnel := func(headers ...string) func(*client) {
		return func(c *client) {
			c.open(get("/", append(headers, "Connection: keep-alive, Upgrade", "Upgrade: websocket")...))
			c.read("GET")
			c.send("ping")
			c.readBytes(len("hi ping"))
		}
	}
	accepts := func(headers ...string) []reply { return []reply{{text: switching(headers...) + "hi ", then: echo}} }
	compare(t, []exchange{
		{name: "tunnel", script: tunnel(), replies: accepts()},
		{name: "WebSocket request spelling", script: tunnel("Sec-WebSocket-Key: a", "Sec-WebSocket-Version: 13", "Sec-WebSocket-Protocol: b", "Sec-WebSocket-Extensions: c"), replies: accepts()},
		{name: "WebSocket response spelling", script: tunnel(), replies: accepts("Sec-WebSocket-Accept: a", "Sec-WebSocket-Protocol: b", "Sec-WebSocket-Extensions: c")},
		{name: "declined", script: pipeline(get("/", "Connection: Upgrade", "Upgrade: websocket"), get("/next"))},
		{
			name: "without Connection", request: get("/", "Upgrade: websocket"),
			why:    "an upgrade must be named in Connection (RFC 9110, section 7.8)",
			troupe: `GET / => 204 No Content`,
		},
		{
			name: "h2c", request: get("/", "Connection: Upgrade", "Upgrade: h2c"),
			why:    "no rule would check the requests inside an h2c tunnel",
			troupe: `GET / => 204 No Content`,
		},
	})
}

func switching(headers ...string) string {
	return head("HTTP/1.1 101 Switching Protocols", append(headers, "Connection: Upgrade", "Upgrade: websocket")...)
}

// twoClients shows whether an exchange affects the next client.
func twoClients(c *client) { c.do(get("/"), get("/next")) }

// pipeline sends all requests on one connection before it reads their responses.
func pipeline(requests ...string) func(*client) {
	return func(c *client) {
		c.open(strings.Join(requests, ""))
		for _, text := range requests {
			c.read(strings.Fields(text)[0])
		}
	}
}

// whenIdle disturbs the backend's connection after one exchange. The proxy must close that
// connection, and then serve another client's request.
func whenIdle(disturb func(*backendConn), next string) func(*client) {
	return func(c *client) {
		c.do(get("/"))
		disturb(c.backend.lastConn(c.t))
		awaitBackendClosed(c)
		c.do(next)
	}
}

func awaitBackendClosed(c *client) {
	select {
	case <-c.backend.lastConn(c.t).closed:
	case <-time.After(timeout):
		c.t.Error("the proxy keeps its connection to the backend")
	}
}

func halfCloseWhileWaiting(c *client) {
	c.open(get("/"))
	awaitBackendRequest(c)
	must.Succeed(c.t, c.conn.CloseWrite())
	c.read("GET")
	awaitBackendClosed(c)
}

func awaitBackendRequest(c *client) {
	for deadline := time.Now().Add(timeout); len(c.backend.requests()) == 0; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			c.t.Fatal("the backend received no request")
		}
	}
}

func halfCloseWithinBody(c *client) {
	c.open(post(chunked) + "5\r\nhello\r\n")
	must.Succeed(c.t, c.conn.CloseWrite())
	c.read("POST")
}

// readFirstChunk reads the start of a response that the backend never finishes, and disconnects.
func readFirstChunk(c *client) {
	c.open(get("/"))
	c.record(readHead(c.reader))
	c.readBytes(len("5\r\nhello"))
	c.close()
	awaitBackendClosed(c)
}
