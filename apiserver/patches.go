package apiserver

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// patchCode are the packages that carry patches out, and that panic at some.
var patchCode = []string{"gopkg.in/evanphx/json-patch", "k8s.io/apimachinery/pkg/util/strategicpatch", "k8s.io/apimachinery/third_party/forked/golang/json"}

// boundCopies holds a JSON patch to what a body may have, for all servers of the
// process: each copy of a value into itself doubles it, and thirty fit in one line.
var boundCopies = sync.OnceFunc(func() { jsonpatch.AccumulatedCopySizeLimit = maxBody })

// withPatchesRefused makes a patch that cannot be applied the client's fault.
// Kubernetes' handlers answer 500 with a bare error to some, and panic at others.
func (s *Server) withPatchesRefused(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPatch {
			h.ServeHTTP(w, r)
			return
		}
		if strings.Contains(r.Header.Get("Content-Type"), "json") { // not YAML, which is applied in another way
			r.Body = &patchBody{ReadCloser: r.Body}
		}
		answer := &patchAnswer{ResponseWriter: w}
		defer func() {
			p := recover()
			text := fmt.Sprint(p) // with the stack, where a handler's goroutine panicked
			for _, in := range patchCode {
				if p != nil && strings.Contains(text, in) {
					s.config.Log.Warn("rejected a patch that caused a panic in Kubernetes' patch code", "path", r.URL.Path, "type", r.Header.Get("Content-Type"), "error", text)
					writeStatus(w, notApplied("it causes a panic in Kubernetes' patch code"))
					return
				}
			}
			if p != nil {
				panic(p)
			}
			s.finish(answer)
		}()
		h.ServeHTTP(answer, r)
	})
}

// maxCopied is how much of a patch may be copied: each of its levels is, with all
// that is below it, and kept. Some thousand levels around one long text would
// take the memory of the whole machine.
const maxCopied = 64 << 20

// patchBody fails when more would be copied of what it reads.
type patchBody struct {
	io.ReadCloser
	size, depth, deepest int
	quoted, escaped      bool
}

// Read implements [io.Reader].
func (b *patchBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	for _, c := range p[:n] {
		switch {
		case b.escaped:
			b.escaped = false
		case b.quoted:
			b.quoted, b.escaped = c != '"', c == '\\'
		case c == '"':
			b.quoted = true
		case c == '{' || c == '[':
			b.depth++
			b.deepest = max(b.deepest, b.depth)
		case c == '}' || c == ']':
			b.depth--
		}
	}
	if b.size += n; b.size*b.deepest > maxCopied {
		return n, fmt.Errorf("%d levels of nesting are too many for a patch of this size", b.deepest)
	}
	return n, err
}

func notApplied(why string) metav1.Status {
	return apierrors.NewBadRequest("the patch cannot be applied: " + why).Status()
}

// patchAnswer keeps an answer back that says 500.
type patchAnswer struct {
	http.ResponseWriter
	failed bool
	body   bytes.Buffer
}

// WriteHeader implements [http.ResponseWriter].
func (p *patchAnswer) WriteHeader(code int) {
	if p.failed = code == http.StatusInternalServerError; !p.failed {
		p.ResponseWriter.WriteHeader(code)
	}
}

// Write implements [http.ResponseWriter].
func (p *patchAnswer) Write(b []byte) (int, error) {
	if p.failed {
		return p.body.Write(b)
	}
	return p.ResponseWriter.Write(b)
}

// Unwrap is for [http.NewResponseController].
func (p *patchAnswer) Unwrap() http.ResponseWriter { return p.ResponseWriter }

// finish sends an answer that was kept back: as it is, or if it has no reason,
// and so comes of a bare error, as the client's fault, in the same encoding.
func (s *Server) finish(p *patchAnswer) {
	if !p.failed {
		return
	}
	code, body := http.StatusInternalServerError, p.body.Bytes()
	object, _, err := s.codecs.UniversalDeserializer().Decode(body, nil, nil)
	is, ok := object.(*metav1.Status)
	encoding, known := runtime.SerializerInfoForMediaType(s.codecs.SupportedMediaTypes(), p.Header().Get("Content-Type"))
	if err == nil && ok && known && is.Reason == metav1.StatusReasonUnknown {
		status := notApplied(is.Message)
		status.APIVersion, status.Kind = "v1", "Status"
		if refused, err := runtime.Encode(encoding.Serializer, &status); err == nil {
			code, body = int(status.Code), refused
		}
	}
	p.Header().Del("Content-Length")
	p.ResponseWriter.WriteHeader(code)
	_, _ = p.ResponseWriter.Write(body) // the client is gone: nobody to tell
}
