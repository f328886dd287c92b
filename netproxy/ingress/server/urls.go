package server

import (
	"cmp"
	"fmt"
	"net/url"
	"path"
	"regexp"
	"strings"
)

// normalizeHost returns the name in a Host header: in lower case, without port and final dot.
func normalizeHost(host string) string {
	if i := strings.LastIndexByte(host, ':'); i >= 0 && !strings.HasSuffix(host, "]") {
		host = host[:i]
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// target is the path and query of a request.
type target struct {
	path    string // what rules match: decoded, without dot segments and repeated slashes
	rawPath string // what the backend gets
	query   string // with its question mark, or ""
}

// targetOf keeps the client's spelling, unless a backend could resolve it to a path that another
// rule protects: it resolves dot segments, and encodes the characters that parsers disagree on.
func targetOf(u *url.URL) target {
	t := target{path: cleanPath(cmp.Or(u.Path, "/"))}
	switch {
	case u.Path == "" || hasDotSegment(u.Path):
		t.rawPath = escapePath(t.path)
	case u.RawPath != "":
		t.rawPath = escapeBytes(u.RawPath, func(c byte) bool { return c == ' ' || c == '#' || c == '\\' })
	default:
		t.rawPath = u.EscapedPath()
	}
	if u.RawQuery != "" || u.ForceQuery {
		t.query = "?" + strings.ReplaceAll(u.RawQuery, " ", "%20") // HTTP/2 can carry a space
	}
	return t
}

func (t target) String() string { return t.rawPath + t.query }

// canonicalPath returns rawPath without repeated slashes and needless percent-encoding, so that
// another spelling does not evade an expression.
func (t target) canonicalPath() string {
	return cleanPath(encodedUnreserved.ReplaceAllStringFunc(t.rawPath, func(encoded string) string {
		decoded, _ := url.PathUnescape(encoded) // the expression has checked it
		return decoded
	}))
}

// encodedUnreserved matches the encodings of letters, digits and "-._~".
var encodedUnreserved = regexp.MustCompile(`(?i)%(2[de]|3\d|[46][1-9a-f]|[57][\da]|5f|7e)`)

// url returns a URL from which net/http writes exactly t.
func (t target) url() *url.URL {
	u := &url.URL{Opaque: t.rawPath}
	u.RawQuery, u.ForceQuery = strings.CutPrefix(t.query, "?")
	if strings.HasPrefix(t.rawPath, "//") { // as Opaque, it would name a host
		u.Opaque = ""
		u.RawPath = escapeBytes(t.rawPath, func(c byte) bool { return c > '~' || strings.IndexByte("\"<>^`{|}", c) >= 0 })
		u.Path, _ = url.PathUnescape(u.RawPath) // a target's encoding is valid
	}
	return u
}

// withPath returns t with a rewritten, percent-encoded path. It returns false if the path is
// invalid or has dot segments, which would lead out of the directory that the rewrite names.
func (t target) withPath(raw string) (target, bool) {
	raw = "/" + escapeBytes(strings.TrimPrefix(raw, "/"), func(c byte) bool { return c <= ' ' || c == '?' || c == '#' })
	decoded, err := url.PathUnescape(raw)
	return target{cleanPath(decoded), raw, t.query}, err == nil && !hasDotSegment(decoded)
}

// rawSuffix returns what follows prefix in rawPath. path must begin with prefix.
func (t target) rawSuffix(prefix string) string {
	raw := t.rawPath
	// Skip one byte, which may be percent-encoded, for each byte of prefix.
	for i := range len(prefix) {
		for i > 0 && prefix[i-1] == '/' && startsWithSlash(raw) { // rawPath still has the repeated slashes that path lacks
			raw = skipByte(raw)
		}
		raw = skipByte(raw)
	}
	if startsWithSlash(raw) && !strings.HasSuffix(prefix, "/") {
		return "/" + skipByte(raw) // the match took the slash for a separator, even if it was encoded
	}
	return raw
}

func startsWithSlash(raw string) bool {
	return strings.HasPrefix(raw, "/") || len(raw) >= 3 && strings.EqualFold(raw[:3], "%2f")
}

// skipByte removes the encoding of one byte from raw.
func skipByte(raw string) string {
	if raw[0] == '%' {
		return raw[3:]
	}
	return raw[1:]
}

// cleanPath is [path.Clean], except that a directory keeps its trailing slash.
func cleanPath(p string) string {
	if !strings.Contains(p, "/.") && !strings.Contains(p, "//") {
		return p
	}
	cleaned := path.Clean(p)
	if cleaned != "/" && (strings.HasSuffix(p, "/") || strings.HasSuffix(p, "/.") || strings.HasSuffix(p, "/..")) {
		cleaned += "/"
	}
	return cleaned
}

func hasDotSegment(path string) bool {
	return strings.Contains(path, "/.") && (strings.Contains(path+"/", "/./") || strings.Contains(path+"/", "/../"))
}

// escapePath encodes the bytes that RFC 3986 does not allow in a path.
func escapePath(path string) string {
	return escapeBytes(path, func(c byte) bool { return c <= ' ' || c > '~' || strings.IndexByte("\"#%<>?\\^`{|}", c) >= 0 })
}

func escapeBytes(s string, unsafe func(byte) bool) string {
	escaped := make([]byte, 0, len(s))
	for _, c := range []byte(s) {
		if unsafe(c) {
			escaped = fmt.Appendf(escaped, "%%%02X", c)
		} else {
			escaped = append(escaped, c)
		}
	}
	return string(escaped)
}
