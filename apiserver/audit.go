package apiserver

import (
	"net/http"
	"strconv"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/audit"
	"k8s.io/apiserver/pkg/endpoints/filters"

	"google.golang.org/grpc/codes"
)

// withAudit records requests and responses in the audit log, if it is enabled.
func (s *Server) withAudit(h http.Handler) http.Handler {
	log := s.config.Audit
	if log == nil {
		return h
	}
	audited := filters.WithAudit(h, log, log, longRunning) // log is both the sink and the policy
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if log.On() {
			audited.ServeHTTP(w, r)
		} else {
			h.ServeHTTP(w, r)
		}
	})
}

// withCallAuditInfo prepares a gRPC call to be audited as a request such as POST /troupe.v1.Agent/RestartActor.
// Calls of the Objects service are audited by the REST handlers instead.
func (s *Server) withCallAuditInfo(h http.Handler) http.Handler {
	request := filters.WithRequestInfo(h, requestInfos)
	request = filters.WithRequestReceivedTimestamp(request)
	request = filters.WithAuditInit(request)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.config.Audit.On() && !isObjectsCall(r) {
			request.ServeHTTP(w, r)
		} else {
			h.ServeHTTP(w, r)
		}
	})
}

// withCallAuditStatus records the status of a failed gRPC call in the audit event, because the HTTP status is 200.
func withCallAuditStatus(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r)
		event := audit.AuditContextFrom(r.Context())
		code, err := strconv.Atoi(w.Header().Get("Grpc-Status"))
		if event == nil || err != nil || code == int(codes.OK) {
			return
		}
		event.SetEventResponseStatus(&metav1.Status{
			Status: metav1.StatusFailure, Code: httpCode(codes.Code(code)), Reason: metav1.StatusReason(codes.Code(code).String()),
			Message: w.Header().Get("Grpc-Message"),
		})
	})
}

// httpCode returns the HTTP equivalent of a gRPC code.
func httpCode(c codes.Code) int32 {
	switch c {
	case codes.InvalidArgument, codes.OutOfRange:
		return http.StatusBadRequest
	case codes.Unauthenticated:
		return http.StatusUnauthorized
	case codes.PermissionDenied:
		return http.StatusForbidden
	case codes.NotFound:
		return http.StatusNotFound
	case codes.AlreadyExists, codes.Aborted, codes.FailedPrecondition:
		return http.StatusConflict
	case codes.ResourceExhausted:
		return http.StatusTooManyRequests
	case codes.Unimplemented:
		return http.StatusNotImplemented
	case codes.Unavailable:
		return http.StatusServiceUnavailable
	case codes.DeadlineExceeded:
		return http.StatusGatewayTimeout
	}
	return http.StatusInternalServerError
}
