package apiserver

import (
	"net/http"
	"strings"

	"k8s.io/apiserver/pkg/endpoints/filters/impersonation"
)

// impersonated lets who has a role for it ask as somebody else ("kubectl --as").
func (s *Server) impersonated(h http.Handler) http.Handler {
	as := impersonation.WithConstrainedImpersonation(h, s.authorizer, s.codecs)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for name := range r.Header {
			if strings.HasPrefix(name, "Impersonate-") {
				as.ServeHTTP(w, r)
				return
			}
		}
		h.ServeHTTP(w, r)
	})
}
