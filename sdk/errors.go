package sdk

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/messages"
)

// Errors returned by this package. Test for them with [errors.Is].
var (
	// ErrNoAgent means that the agent is unreachable, or that the connection was lost.
	// Nothing was written, unless the error also matches [ErrOutcomeUnknown].
	ErrNoAgent = errors.New("no agent answers")
	// ErrOutcomeUnknown means that a write may or may not have been applied. To get the
	// result of an object write, repeat the call with the same key ([WithID]) within ten minutes.
	ErrOutcomeUnknown = errors.New("outcome unknown")
	// ErrClosed means that [Client.Close] was called.
	ErrClosed = errors.New("the client is closed")

	// ErrNotFound means that the object does not exist.
	ErrNotFound = errors.New("not found")
	// ErrAlreadyExists means that an object with the same name exists.
	ErrAlreadyExists = errors.New("already exists")
	// ErrConflict means that another client modified the object, or that a precondition
	// failed.
	ErrConflict = errors.New("conflict")
	// ErrInvalid means that the object failed validation. [Error.Causes] lists the fields.
	ErrInvalid = errors.New("invalid")
	// ErrBadRequest means that the request is malformed or not supported.
	ErrBadRequest = invalidArgumentf("bad request")
	// ErrInvalidArgument includes [ErrBadRequest] and the other arguments that cannot be
	// used, such as an empty name or an object above the size limit.
	ErrInvalidArgument = errors.New("invalid argument")
	// ErrUnauthorized means that the credential is missing, expired or revoked.
	ErrUnauthorized = errors.New("unauthorized")
	// ErrForbidden means that authorization or admission denied the request, for example
	// because the namespace is terminating.
	ErrForbidden = errors.New("forbidden")
	// ErrTooManyRequests means that the request was throttled. Retry later.
	ErrTooManyRequests = errors.New("too many requests")
	// ErrUnavailable means that the agent is reachable but cannot serve the request yet,
	// for example because the cluster has no leader. Retry later.
	ErrUnavailable = errors.New("unavailable")
	// ErrGone means that the requested resource version or page has expired. List the
	// objects again.
	ErrGone = errors.New("gone")

	errSlowClient       = errors.New("slow client")             // a watch resumes automatically
	errNoName           = invalidArgumentf("the name is empty") // collections have their own methods
	errUnknownToThisSDK = badRequestf("unknown to the SDK")     // a Go type without a kind
)

func invalidArgumentf(format string, args ...any) error {
	return classified{fmt.Errorf(format, args...), ErrInvalidArgument}
}

// Troupe's additions to the causes and reasons of a Kubernetes Status.
const (
	causeOutcomeUnknown metav1.CauseType    = "OutcomeUnknown"
	causeNoLeader       metav1.CauseType    = "NoLeader"
	reasonSlowClient    metav1.StatusReason = "SlowClient"
)

// Error is a request that the API rejected. It wraps a Kubernetes Status, so the
// functions of k8s.io/apimachinery/pkg/api/errors also work on it.
type Error struct{ status metav1.Status }

// Error returns the message of the Status.
func (e *Error) Error() string { return e.status.Message }

// Status returns the Kubernetes Status of the response.
func (e *Error) Status() metav1.Status { return e.status }

// Causes returns the individual causes of the error. For [ErrInvalid], each cause has
// the path of an invalid field.
func (e *Error) Causes() []metav1.StatusCause {
	if e.status.Details == nil {
		return nil
	}
	return e.status.Details.Causes
}

func (e *Error) hasCause(by metav1.CauseType) bool {
	return slices.ContainsFunc(e.Causes(), func(c metav1.StatusCause) bool { return c.Type == by })
}

// Is reports whether e corresponds to kind, which is one of this package's errors, such
// as [ErrNotFound]. It is called by [errors.Is].
func (e *Error) Is(kind error) bool {
	badRequest := kind == ErrBadRequest || kind == ErrInvalidArgument
	switch e.status.Reason {
	case metav1.StatusReasonNotFound:
		return kind == ErrNotFound
	case metav1.StatusReasonAlreadyExists:
		return kind == ErrAlreadyExists
	case metav1.StatusReasonConflict:
		return kind == ErrConflict
	case metav1.StatusReasonInvalid:
		return kind == ErrInvalid
	case metav1.StatusReasonBadRequest, metav1.StatusReasonMethodNotAllowed:
		return badRequest
	case metav1.StatusReasonNotAcceptable, metav1.StatusReasonRequestEntityTooLarge:
		return kind == ErrInvalidArgument
	case metav1.StatusReasonUnauthorized:
		return kind == ErrUnauthorized
	case metav1.StatusReasonForbidden:
		return kind == ErrForbidden
	case metav1.StatusReasonTooManyRequests:
		return kind == ErrTooManyRequests
	case metav1.StatusReasonServiceUnavailable:
		return kind == ErrUnavailable
	case metav1.StatusReasonGone, metav1.StatusReasonExpired:
		return kind == ErrGone
	case metav1.StatusReasonTimeout:
		// A resource version that the server never reaches comes from a different datastore.
		return kind == ErrOutcomeUnknown && e.hasCause(causeOutcomeUnknown) ||
			kind == ErrGone && e.hasCause(metav1.CauseTypeResourceVersionTooLarge)
	case reasonSlowClient:
		return kind == errSlowClient
	}
	return badRequest && e.status.Code == http.StatusUnsupportedMediaType
}

// outcomeUnknownError reports a write that may have been applied. err is the last attempt's error.
type outcomeUnknownError struct {
	operation, id string
	err           error
}

func (u *outcomeUnknownError) Error() string {
	return fmt.Sprintf("%s: the outcome of the write is unknown: %v; check the object before you repeat the write (idempotency key %q)", u.operation, u.err, u.id)
}

func (u *outcomeUnknownError) Is(kind error) bool { return kind == ErrOutcomeUnknown }
func (u *outcomeUnknownError) Unwrap() error      { return u.err }

// translateError converts a gRPC error to one of this package, and reports the warnings that it carries.
func (c *Client) translateError(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	s := status.Convert(err)
	for _, d := range s.Details() {
		if m, ok := d.(*messages.RequestRefused); ok {
			st, err := decodeStatus(m.Status)
			if err != nil {
				return err
			}
			warn(ctx, m.Warnings)
			return &Error{*st}
		}
	}
	if c.conn.closed() && (s.Code() == codes.Canceled || s.Code() == codes.Unavailable) {
		return ErrClosed
	}
	switch s.Code() {
	case codes.Unavailable:
		return c.unavailable(err, s.Message())
	case codes.Canceled:
		if ctx.Err() == nil { // not by the caller: the agent is stopping
			return fmt.Errorf("%w any more at %s: %s", ErrNoAgent, c.target, s.Message())
		}
		return ctx.Err()
	case codes.DeadlineExceeded:
		return context.DeadlineExceeded
	case codes.Unimplemented: // an older release, or a call that only servers support
		return fmt.Errorf("%w by the agent at %s: %s", errors.ErrUnsupported, c.target, s.Message())
	}
	if st, ok := statusOfCode[s.Code()]; ok {
		return statusError(st.Code, st.Reason, s.Message())
	}
	return statusError(http.StatusInternalServerError, metav1.StatusReasonInternalError, s.Message())
}

// statusOfCode translates the errors of calls that have no Kubernetes Status.
var statusOfCode = map[codes.Code]metav1.Status{
	codes.InvalidArgument:    {Code: http.StatusBadRequest, Reason: metav1.StatusReasonBadRequest},
	codes.Unauthenticated:    {Code: http.StatusUnauthorized, Reason: metav1.StatusReasonUnauthorized},
	codes.PermissionDenied:   {Code: http.StatusForbidden, Reason: metav1.StatusReasonForbidden},
	codes.NotFound:           {Code: http.StatusNotFound, Reason: metav1.StatusReasonNotFound},
	codes.AlreadyExists:      {Code: http.StatusConflict, Reason: metav1.StatusReasonAlreadyExists},
	codes.Aborted:            {Code: http.StatusConflict, Reason: metav1.StatusReasonConflict},
	codes.FailedPrecondition: {Code: http.StatusConflict, Reason: metav1.StatusReasonConflict},
	codes.OutOfRange:         {Code: http.StatusGone, Reason: metav1.StatusReasonGone},
	codes.ResourceExhausted:  {Code: http.StatusTooManyRequests, Reason: metav1.StatusReasonTooManyRequests},
}

// unavailable translates the code Unavailable. The result always matches [ErrNoAgent], and a more
// specific error if the call was sent.
func (c *Client) unavailable(cause error, message string) error {
	err := fmt.Errorf("%w at %s: %s", ErrNoAgent, c.target, message)
	failure, ok := errors.AsType[*callFailure](cause)
	switch {
	case !ok || failure.stage == notSent:
		return err
	case failure.stage == rejected:
		return classified{classifiedf(ErrNoAgent, "%s", message), ErrUnavailable}
	case !failure.isQuery():
		return classified{err, ErrOutcomeUnknown}
	}
	return err
}

// classified is an error that also matches kind, without a change to its message.
type classified struct {
	error
	kind error
}

func (c classified) Unwrap() []error { return []error{c.error, c.kind} }

func classifiedf(kind error, format string, args ...any) error {
	return classified{fmt.Errorf(format, args...), kind}
}

// badRequestf reports invalid arguments that the client detects by itself.
func badRequestf(format string, args ...any) error {
	return classifiedf(ErrBadRequest, format, args...)
}

func statusError(code int32, reason metav1.StatusReason, message string) *Error {
	return &Error{metav1.Status{Status: metav1.StatusFailure, Code: code, Reason: reason, Message: message}}
}
