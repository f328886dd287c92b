//go:build integration

package proxydiff

import (
	"bufio"
	"fmt"
	"hash/crc32"
	"io"
	"net/http/httputil"
	"slices"
	"strconv"
	"strings"
)

const (
	host    = "Host: example.com"
	chunked = "Transfer-Encoding: chunked"
	chunks  = "2\r\nhe\r\n3\r\nllo\r\n0\r\n\r\n"
)

// head returns the start line and headers of a message, with the empty line that ends them.
func head(start string, headers ...string) string {
	return strings.Join(append([]string{start}, headers...), "\r\n") + "\r\n\r\n"
}

func request(method, target string, headers ...string) string {
	return head(method+" "+target+" HTTP/1.1\r\n"+host, headers...)
}

func get(target string, headers ...string) string { return request("GET", target, headers...) }
func post(headers ...string) string               { return request("POST", "/", headers...) }
func ok(headers ...string) string                 { return head("HTTP/1.1 200 OK", headers...) }
func noContent(headers ...string) string          { return head("HTTP/1.1 204 No Content", headers...) }

// message is a received request or response. net/http's parser would hide the changes that the
// test looks for, because it makes the same ones.
type message struct {
	start, body       string
	headers, trailers []string
}

// readLines reads up to an empty line.
func readLines(r *bufio.Reader) (lines []string, err error) {
	for {
		line, err := r.ReadString('\n')
		if err != nil || line == "\r\n" {
			return lines, err
		}
		lines = append(lines, strings.TrimSuffix(line, "\r\n"))
	}
}

func readHead(r *bufio.Reader) (message, error) {
	lines, err := readLines(r)
	if len(lines) == 0 {
		return message{}, err
	}
	return message{start: lines[0], headers: lines[1:]}, err
}

func (m *message) readBody(r *bufio.Reader) (err error) {
	var body strings.Builder
	switch length, invalid := strconv.ParseInt(m.header("content-length"), 10, 64); {
	case m.header("transfer-encoding") == "chunked":
		if _, err = io.Copy(&body, httputil.NewChunkedReader(r)); err == nil {
			m.trailers, err = readLines(r)
		}
	case invalid == nil:
		_, err = io.CopyN(&body, r, length)
	case m.status() != 0:
		_, err = io.Copy(&body, r)
	}
	m.body = body.String()
	return err
}

// status returns the status code of a response, or 0.
func (m *message) status() (code int) {
	_, _ = fmt.Sscanf(m.start, "HTTP/%s %d", new(string), &code)
	return code
}

func headerName(line string) string {
	name, _, _ := strings.Cut(line, ":")
	return strings.ToLower(name)
}

func (m *message) header(name string) string {
	for _, line := range m.headers {
		if headerName(line) == name {
			return strings.TrimSpace(line[len(name)+1:])
		}
	}
	return ""
}

// describe returns m in one line, without the ignored headers. It leaves out what has no meaning
// to the recipient: the order of different headers, chunk boundaries and connection management.
// For brevity, it also omits the usual version and host.
func (m *message) describe(ignored ...string) string {
	start := strings.TrimSuffix(strings.TrimPrefix(m.start, "HTTP/1.1 "), " HTTP/1.1")
	parts := []string{abbreviate(start)}
	byName := func(a, b string) int { return strings.Compare(headerName(a), headerName(b)) }
	for _, line := range slices.SortedStableFunc(slices.Values(m.headers), byName) {
		if headerName(line) == "connection" {
			line = strings.ToLower(line)
		}
		if line != host && line != "connection: close" && line != "connection: keep-alive" && !slices.Contains(ignored, headerName(line)) {
			parts = append(parts, "["+abbreviate(line)+"]")
		}
	}
	if m.body != "" {
		parts = append(parts, strconv.Quote(abbreviate(m.body)))
	}
	for _, line := range m.trailers {
		parts = append(parts, "["+line+"]")
	}
	return strings.Join(parts, " ")
}

func abbreviate(text string) string {
	if len(text) <= 100 {
		return text
	}
	return fmt.Sprintf("%.10s… %d bytes, CRC %08x", text, len(text), crc32.ChecksumIEEE([]byte(text)))
}
