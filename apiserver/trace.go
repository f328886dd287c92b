package apiserver

import (
	"net/http"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// withTrace records a span for a write. It continues the client's trace or starts a new one.
func (s *Server) withTrace(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		info, ok := request.RequestInfoFrom(r.Context())
		isWrite := ok && info.IsResourceRequest && r.Method != http.MethodGet
		if s.config.Spans == nil || !isWrite || longRunning(r, info) {
			h.ServeHTTP(w, r)
			return
		}
		parent, sampled := tracing.FromHeader(r.Header.Get("Traceparent"))
		span := parent.Next() // a child of the client's span
		if !sampled {
			span = s.config.Spans.Begin()         // this node's own sampling decides
			if span.Traced() && parent.Traced() { // keep the client's trace ID, so that it can look the trace up
				span.Trace = parent.Trace
			}
		}
		if !span.Traced() {
			h.ServeHTTP(w, r)
			return
		}
		begin := time.Now()
		h.ServeHTTP(w, r.WithContext(tracing.Into(r.Context(), span)))
		who, _ := request.UserFrom(r.Context())
		s.config.Spans.Add(tracing.Span{
			Context: span, Parent: parent.Span, Who: "api", What: r.Method + " " + target(info), Why: userName(who), Begin: begin, End: time.Now(),
		})
	})
}

// target describes the object or collection of a request.
func target(info *request.RequestInfo) string {
	key := api.Key{Resource: schema.GroupResource{Group: info.APIGroup, Resource: info.Resource}.String(), Namespace: info.Namespace, Name: info.Name}
	text := strings.TrimRight(key.String(), "/")
	if info.Subresource != "" {
		text += " " + info.Subresource
	}
	return safetext.Line(text, safetext.MaxName)
}
