//go:build integration

package proxydiff

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
)

// This file has the client with which compare_test.go sends the same requests through nginx and Troupe's ingress proxy.
// message.describe renders a response as one line, without the headers that it is given.

// fromBackend marks a backend's error response. Of a proxy's own error page, only the status is compared.
const fromBackend = "X-From: backend"

// client sends raw bytes to a proxy, and records the responses.
type client struct {
	t        *testing.T
	proxy    string
	backend  *backend
	conn     *net.TCPConn
	reader   *bufio.Reader
	received []string
}

func (c *client) close() {
	if c.conn != nil {
		c.conn.Close()
	}
}

// open sends text on a new connection.
func (c *client) open(text string) {
	c.close()
	conn, err := net.Dial("tcp", c.proxy)
	must.Succeed(c.t, err)
	must.Succeed(c.t, conn.SetDeadline(time.Now().Add(timeout)))
	c.conn, c.reader = conn.(*net.TCPConn), bufio.NewReader(conn)
	c.send(text)
}

func (c *client) send(text string) {
	_, _ = io.WriteString(c.conn, text) // the proxy may respond and close before it has read everything
}

// do sends each request on a new connection, and reads up to its final response.
func (c *client) do(requests ...string) {
	for _, text := range requests {
		c.open(text)
		method, _, _ := strings.Cut(text, " ")
		status := c.read(method)
		for status/100 == 1 && status != http.StatusSwitchingProtocols {
			status = c.read(method)
		}
	}
}

// read records one response and returns its status. It records "aborted" if the response is
// missing or recognizably incomplete, because timing decides how much of it arrives.
func (c *client) read(method string) int {
	m, err := readHead(c.reader)
	status := m.status()
	if err == nil && method != "HEAD" && status >= 200 && status != 204 && status != 304 {
		err = m.readBody(c.reader)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		c.t.Errorf("timed out reading a response; got %s", m.describe())
	}
	c.record(m, err)
	return status
}

func (c *client) record(m message, err error) {
	text := m.describe("date", "server") // nginx replaces both
	switch {
	case err != nil:
		text = "aborted"
	case m.status() >= 400 && m.header(headerName(fromBackend)) == "":
		text = strconv.Itoa(m.status())
	}
	c.received = append(c.received, text)
}

// readBytes records the next n bytes.
func (c *client) readBytes(n int) {
	data := make([]byte, n)
	_, err := io.ReadFull(c.reader, data)
	must.Succeed(c.t, err)
	c.received = append(c.received, strconv.Quote(string(data)))
}

// overHTTP2 returns a script that sends one request by h2c. net/http sends each cookie as a
// separate field, as browsers do.
func overHTTP2(method, target, body string, headers ...string) func(*client) {
	return func(c *client) {
		transport := &http.Transport{Protocols: new(http.Protocols), DisableCompression: true}
		transport.Protocols.SetUnencryptedHTTP2(true)
		defer transport.CloseIdleConnections()
		r, err := http.NewRequest(method, "http://"+c.proxy, strings.NewReader(body))
		must.Succeed(c.t, err)
		r.Host, r.URL.Opaque, r.Header["User-Agent"] = "example.com", target, nil
		for _, line := range headers {
			name, value, _ := strings.Cut(line, ": ")
			r.Header.Add(name, value)
		}
		response, err := (&http.Client{Transport: transport, Timeout: timeout}).Do(r)
		var m message
		if err == nil {
			m, err = readHTTP2(response)
		}
		if os.IsTimeout(err) {
			c.t.Error(err)
		}
		c.record(m, err)
	}
}

func readHTTP2(response *http.Response) (message, error) {
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	m := message{start: fmt.Sprint("HTTP/2 ", response.StatusCode), body: string(body)}
	for name, values := range response.Header {
		for _, value := range values {
			m.headers = append(m.headers, name+": "+value)
		}
	}
	return m, err
}
