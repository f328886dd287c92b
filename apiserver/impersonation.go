package apiserver

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"

	"google.golang.org/grpc/codes"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/filters/impersonation"
	"k8s.io/apiserver/pkg/endpoints/request"
)

// impersonatedPrefix precedes the method of a gRPC call with impersonation, so that earlier
// releases refuse the call instead of ignoring its headers.
const impersonatedPrefix = "/impersonated/"

func impersonates(r *http.Request) bool {
	for name := range r.Header {
		if strings.HasPrefix(name, "Impersonate-") {
			return true
		}
	}
	return false
}

// withImpersonation lets an authorized user send a REST request as another user ("kubectl --as").
func (s *Server) withImpersonation(h http.Handler) http.Handler {
	as := impersonation.WithConstrainedImpersonation(h, s.authorizer, s.codecs)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if impersonates(r) {
			as.ServeHTTP(w, r)
		} else {
			h.ServeHTTP(w, r)
		}
	})
}

// withoutImpersonatedPrefix restores the method of a gRPC call.
func withoutImpersonatedPrefix(h http.Handler) http.Handler {
	strip := http.StripPrefix(strings.TrimSuffix(impersonatedPrefix, "/"), h)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, impersonatedPrefix) {
			strip.ServeHTTP(w, r)
		} else {
			h.ServeHTTP(w, r)
		}
	})
}

// withCallImpersonation is withImpersonation for gRPC. It requires the verb "impersonate", because the
// constrained forms name API verbs, which a call does not have. Like a user with a token, the
// impersonated user gets none of the permissions of the connection.
func (s *Server) withCallImpersonation(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !impersonates(r) {
			h.ServeHTTP(w, r)
			return
		}
		// gRPC metadata keys cannot contain all characters of an extra's name, so the client sends HEADER=VALUE.
		for _, extra := range r.Header.Values("Troupe-Impersonate-Extra") {
			if name, value, _ := strings.Cut(extra, "="); strings.HasPrefix(name, "Impersonate-Extra-") {
				r.Header.Add(name, value)
			}
		}
		allowed := false
		next := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			allowed = true
			who, _ := request.UserFrom(r.Context())
			h.ServeHTTP(w, r.WithContext(request.WithUser(r.Context(), &tokenUser{Info: who, impersonated: true})))
		})
		// Kubernetes' filter either calls next or writes a REST error, which must be translated for gRPC.
		refusal := &responseRecorder{header: http.Header{}}
		impersonation.WithImpersonation(next, s.authorizer, s.codecs).ServeHTTP(refusal, r)
		if !allowed {
			rejectGRPC(w, http.StatusForbidden, codes.PermissionDenied, statusMessage(refusal.body))
		}
	})
}

// Impersonated returns the user as whom a gRPC call is made; nil without impersonation.
func Impersonated(ctx context.Context) user.Info {
	who, _ := request.UserFrom(ctx)
	if as, ok := who.(*tokenUser); ok && as.impersonated {
		return as.Info
	}
	return nil
}

// statusMessage returns the message of an encoded Status, or else the whole body, as an error.
func statusMessage(body []byte) error {
	var status metav1.Status
	if json.Unmarshal(body, &status) != nil {
		return errors.New(strings.TrimSpace(string(body)))
	}
	return errors.New(status.Message)
}
