package apiserver

import (
	"context"
	"crypto/tls"
	"fmt"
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
	"github.com/troupe-sh/troupe/apiserver/tokens"
)

// root is who speaks through the unix socket: only root can open it.
var root = &user.DefaultInfo{Name: "root", Groups: []string{user.SystemPrivilegedGroup, user.AllAuthenticated}}

// Identify tells who stands behind a connection by TLS. An error says why it is
// nobody that this cluster knows.
type Identify func(*tls.ConnectionState) (user.Info, error)

// identified puts who asks into the request's context, or answers 401.
func (s *Server) identified(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, ok := request.UserFrom(r.Context()); ok { // a call by gRPC, which was asked when it came in
			h.ServeHTTP(w, r)
			return
		}
		who, err := s.who(r)
		if err != nil {
			s.audited(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				writeStatus(w, apierrors.NewUnauthorized(err.Error()).Status())
			})).ServeHTTP(w, r)
			return
		}
		r.Header.Del("Authorization") // it has served, and is no business of whom the request is passed on to
		h.ServeHTTP(w, r.WithContext(request.WithUser(r.Context(), who)))
	})
}

// who asks is told by the certificate of the connection, else by the request's token,
// else by the way that it came.
func (s *Server) who(r *http.Request) (who user.Info, err error) {
	if r.TLS != nil {
		if who, err = s.config.Identify(r.TLS); err == nil && nameOf(who) != user.Anonymous {
			return who, nil
		}
	} else if who = s.config.Local; who == nil {
		who = root
	}
	check := s.tokens
	if check == nil {
		check = tokens.None
	}
	shown, ok, wrong := check.AuthenticateRequest(r)
	switch {
	case ok:
		return &byToken{shown.User}, nil
	case wrong != nil:
		return nil, fmt.Errorf("the request's token is worth nothing here: %w", wrong)
	}
	return who, err
}

// byToken is who showed a token, and so has no other rights than its account: not
// those of the socket or the connection by which it came.
type byToken struct{ user.Info }

// ByToken tells whether a token says who asks.
func ByToken(ctx context.Context) bool {
	who, _ := request.UserFrom(ctx)
	_, is := who.(*byToken)
	return is
}

// allowed lets through what the judge allows.
func (s *Server) allowed(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked, err := filters.GetAuthorizerAttributes(r.Context())
		if err != nil {
			writeStatus(w, apierrors.NewInternalError(err).Status())
			return
		}
		decision, reason, err := s.may.Authorize(r.Context(), asked)
		if decision == authorizer.DecisionAllow && reaches(asked) { // by WebSocket; else who may read would run commands
			asked = creates{asked}
			decision, reason, err = s.may.Authorize(r.Context(), asked)
		}
		if decision == authorizer.DecisionAllow { // whatever else went wrong
			audit.AddAuditAnnotations(r.Context(), "authorization.k8s.io/decision", "allow", "authorization.k8s.io/reason", reason)
			h.ServeHTTP(w, r)
			return
		}
		if reason == "" && err != nil {
			reason = err.Error()
		}
		if reason == "" && r.TLS == nil && rights.IsMachine(asked.GetUser()) {
			reason = rights.OfMachine
		}
		audit.AddAuditAnnotations(r.Context(), "authorization.k8s.io/decision", "forbid", "authorization.k8s.io/reason", reason)
		writeStatus(w, responsewriters.ForbiddenStatusError(asked, reason).Status())
	})
}

// reaches tells the requests that only read by their method.
func reaches(a authorizer.Attributes) bool {
	return a.GetVerb() == "get" && a.GetAPIGroup() == "" && a.GetResource() == "pods" && slices.Contains([]string{"attach", "exec", "portforward"}, a.GetSubresource())
}

// creates is a request judged as one that creates.
type creates struct{ authorizer.Attributes }

// GetVerb implements [authorizer.Attributes].
func (creates) GetVerb() string { return "create" }

// judge tells who may do what.
func (s *Server) judge() *rights.Judge {
	c := rights.Config{MayGet: s.config.MayGet, Metrics: func(path string) (are, public bool) {
		_, are = s.config.Metrics[path]
		return are, s.open.Load()
	}}
	if s.config.Store != nil {
		c.Objects, c.Mounts = s.config.Store.Hub(), s.mounts
	}
	return rights.New(c)
}

// PublicMetrics says whether everybody may read metrics, also who shows no certificate.
func (s *Server) PublicMetrics(are bool) { s.open.Store(are) }

// Everything says why who asks may not do everything: 403.
func (s *Server) Everything(ctx context.Context) *apierrors.StatusError {
	who, _ := request.UserFrom(ctx)
	return s.may.Everything(ctx, who)
}

func nameOf(who user.Info) string {
	if who == nil {
		return user.Anonymous
	}
	return who.GetName()
}
