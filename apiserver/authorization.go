package apiserver

import (
	"context"
	"net/http"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apiserver/pkg/audit"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/filters"
	"k8s.io/apiserver/pkg/endpoints/handlers/responsewriters"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/apiserver/rights"
)

// withAuthorization responds with 403 unless the request is authorized.
func (s *Server) withAuthorization(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.authorizesItself(r) {
			h.ServeHTTP(w, r)
			return
		}
		attributes, err := filters.GetAuthorizerAttributes(r.Context())
		if err != nil {
			writeStatus(w, r, apierrors.NewInternalError(err).Status())
			return
		}
		if restartsPod(attributes) {
			attributes = asDeletion{attributes}
		}
		if resolvesImage(attributes) {
			attributes = asCreation{attributes}
		}
		decision, reason, err := s.authorizer.Authorize(r.Context(), attributes)
		if decision == authorizer.DecisionAllow && opensStream(attributes) { // otherwise read access would allow exec over WebSocket
			attributes = asCreateVerb{attributes}
			decision, reason, err = s.authorizer.Authorize(r.Context(), attributes)
		}
		if decision != authorizer.DecisionAllow && s.readsAdditionalPath(r, attributes) {
			decision, reason = authorizer.DecisionAllow, "public"
		}
		if decision == authorizer.DecisionAllow { // even with an error
			audit.AddAuditAnnotations(r.Context(), "authorization.k8s.io/decision", "allow", "authorization.k8s.io/reason", reason)
			s.recordAllowed(attributes)
			h.ServeHTTP(w, r)
			return
		}
		s.recordDenial(attributes)
		if reason == "" && err != nil {
			reason = err.Error()
		}
		// The user of a worker node's unix socket is the node itself. Explain why it has few permissions.
		if reason == "" && r.TLS == nil && rights.IsMachine(attributes.GetUser()) {
			reason = rights.OfMachine
		}
		audit.AddAuditAnnotations(r.Context(), "authorization.k8s.io/decision", "forbid", "authorization.k8s.io/reason", reason)
		writeStatus(w, r, responsewriters.ForbiddenStatusError(attributes, reason).Status())
	})
}

// readsAdditionalPath reports whether an authenticated user reads a path of [Config.Also].
func (s *Server) readsAdditionalPath(r *http.Request, a authorizer.Attributes) bool {
	if a.IsResourceRequest() || r.Method != http.MethodGet || userName(a.GetUser()) == user.Anonymous {
		return false
	}
	_, pattern := s.mux.mux.Handler(r)
	return s.config.Also[pattern] != nil
}

// opensStream reports whether a GET request attaches to a pod, runs a command or forwards a port.
func opensStream(a authorizer.Attributes) bool {
	return a.GetVerb() == "get" && a.GetAPIGroup() == "" && a.GetResource() == "pods" && slices.Contains([]string{"attach", "exec", "portforward"}, a.GetSubresource())
}

// asCreateVerb authorizes a request with the verb create.
type asCreateVerb struct{ authorizer.Attributes }

// GetVerb implements [authorizer.Attributes].
func (asCreateVerb) GetVerb() string { return "create" }

func (s *Server) newAuthorizer() *rights.Judge {
	c := rights.Config{MayGet: s.config.MayGet, Metrics: func(path string) (isMetricsPath, public bool) {
		_, isMetricsPath = s.config.Metrics[path]
		return isMetricsPath, s.metricsPublic.Load()
	}}
	if s.config.Store != nil {
		c.Objects = s.config.Store.Hub() // the local replica
		c.Mounts = s.isMounterRequest
	}
	return rights.New(c)
}

// PublicMetrics sets whether anonymous clients can read the metrics.
func (s *Server) PublicMetrics(public bool) { s.metricsPublic.Store(public) }

// Everything returns a 403 error unless the request's user is a cluster administrator.
func (s *Server) Everything(ctx context.Context) *apierrors.StatusError {
	who, _ := request.UserFrom(ctx)
	return s.authorizer.Everything(ctx, who)
}
