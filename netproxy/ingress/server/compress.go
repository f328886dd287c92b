package server

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/klauspost/compress/gzip"
	"golang.org/x/net/http/httpguts"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

const defaultMinCompressed = 1024

var compressors = sync.Pool{New: func() any { return gzip.NewWriter(nil) }}

// startCompression adjusts the response's headers and returns the writer for its body, or nil if
// the body is sent as it is. The caller passes the writer to endCompression.
func (x *exchange) startCompression(response *http.Response) *gzip.Writer {
	h := x.w.Header()
	if x.compress == nil || !compressible(x.compress, response) {
		return nil
	}
	addVary(h, "Accept-Encoding")
	if x.r.Method == http.MethodHead || !acceptsGzip(x.r.Header) {
		return nil
	}
	// Send the body uncompressed if the namespace already uses all of its compressors.
	select {
	case x.tenant.compressorSlots <- struct{}{}:
	default:
		return nil
	}
	h.Set("Content-Encoding", "gzip")
	h.Del("Content-Length")
	h.Del("Accept-Ranges")
	if tag := h.Get("Etag"); strings.HasPrefix(tag, `"`) {
		h.Set("Etag", "W/"+tag) // the bytes differ from the backend's
	}
	w := compressors.Get().(*gzip.Writer)
	w.Reset(x.w)
	return w
}

func (x *exchange) endCompression(w *gzip.Writer) {
	w.Reset(nil)
	compressors.Put(w)
	<-x.tenant.compressorSlots
}

func compressible(spec *table.Compress, response *http.Response) bool {
	h := response.Header
	mediaType, _, _ := strings.Cut(strings.ToLower(h.Get("Content-Type")), ";")
	mediaType = strings.TrimSpace(mediaType)
	switch {
	case response.StatusCode == http.StatusPartialContent, response.StatusCode == http.StatusNotModified, response.StatusCode == http.StatusNoContent,
		response.ContentLength >= 0 && response.ContentLength < cmp.Or(spec.MinBytes, defaultMinCompressed),
		h["Content-Encoding"] != nil, httpguts.HeaderValuesContainsToken(h["Cache-Control"], "no-transform"),
		mediaType == "text/event-stream", strings.HasPrefix(mediaType, "application/grpc"), slices.Contains(spec.Exclude, mediaType):
		return false
	case len(spec.Include) > 0:
		return slices.Contains(spec.Include, mediaType)
	}
	return strings.HasPrefix(mediaType, "text/") ||
		slices.ContainsFunc([]string{"json", "xml", "javascript", "wasm", "yaml"}, func(suffix string) bool { return strings.HasSuffix(mediaType, suffix) })
}

func acceptsGzip(h http.Header) bool {
	for entry := range strings.SplitSeq(strings.ToLower(strings.Join(h["Accept-Encoding"], ",")), ",") {
		coding, weight, _ := strings.Cut(strings.ReplaceAll(entry, " ", ""), ";q=")
		if coding == "gzip" {
			q, _ := strconv.ParseFloat(cmp.Or(weight, "1"), 64) // 0 if it is invalid
			return q > 0
		}
	}
	return false
}
