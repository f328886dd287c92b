package sdk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	admissionregistrationv1 "k8s.io/api/admissionregistration/v1"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	eventsv1 "k8s.io/api/events/v1"
	flowcontrolv1 "k8s.io/api/flowcontrol/v1"
	networkingv1 "k8s.io/api/networking/v1"
	nodev1 "k8s.io/api/node/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	resourcev1 "k8s.io/api/resource/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	storagev1 "k8s.io/api/storage/v1"
	storagemigrationv1 "k8s.io/api/storagemigration/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/apimachinery/pkg/util/uuid"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"

	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/messages"
)

// This file has what all object calls share: protobuf encoding, API warnings, and the retries of writes.

// scheme has the Go types of the built-in kinds.
var scheme = func() *runtime.Scheme {
	s := runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{
		corev1.AddToScheme, appsv1.AddToScheme, autoscalingv1.AddToScheme, autoscalingv2.AddToScheme, discoveryv1.AddToScheme,
		admissionregistrationv1.AddToScheme, batchv1.AddToScheme, certificatesv1.AddToScheme, coordinationv1.AddToScheme, eventsv1.AddToScheme, flowcontrolv1.AddToScheme, networkingv1.AddToScheme,
		nodev1.AddToScheme, policyv1.AddToScheme, rbacv1.AddToScheme, resourcev1.AddToScheme, schedulingv1.AddToScheme, storagev1.AddToScheme,
		storagemigrationv1.AddToScheme,
		apiextensionsv1.AddToScheme,
		apiregistrationv1.AddToScheme,
	} {
		if err := add(s); err != nil {
			panic(err) // only with incompatible versions of the Kubernetes libraries
		}
	}
	metav1.AddToGroupVersion(s, schema.GroupVersion{Version: "v1"})
	return s
}()

var codec = protobuf.NewSerializer(scheme, scheme)

// marshaler is implemented by all Kubernetes API types.
type marshaler interface{ Marshal() ([]byte, error) }

// encode serializes o in Kubernetes' protobuf envelope, without modifying o.
func encode(o runtime.Object, kind schema.GroupVersionKind) ([]byte, error) {
	m, ok := o.(marshaler)
	if !ok {
		return nil, fmt.Errorf("%T: %w", o, errUnknownToThisSDK)
	}
	raw, err := m.Marshal()
	if err != nil {
		return nil, err
	}
	u := runtime.Unknown{TypeMeta: runtime.TypeMeta{APIVersion: kind.GroupVersion().String(), Kind: kind.Kind}, Raw: raw}
	data, err := u.Marshal()
	const magic = "k8s\x00" // begins every envelope
	return append([]byte(magic), data...), err
}

func decode(data []byte, into runtime.Object) error {
	got, kind, err := codec.Decode(data, nil, into)
	if err == nil && got != into {
		err = fmt.Errorf("cannot decode a %s into %T", kind.Kind, into)
	}
	return err
}

func decodeStatus(data []byte) (*metav1.Status, error) {
	s := &metav1.Status{}
	return s, decode(data, s)
}

type warningsKey struct{}

// WithWarnings returns a context that passes the API warnings of each request to
// handler. By default, warnings are logged with the default [slog.Logger].
func WithWarnings(ctx context.Context, handler func(warning string)) context.Context {
	return context.WithValue(ctx, warningsKey{}, handler)
}

func warn(ctx context.Context, warnings []string) {
	handler, ok := ctx.Value(warningsKey{}).(func(string))
	for _, w := range warnings {
		if ok {
			handler(w)
		} else {
			slog.WarnContext(ctx, "warning from the agent", "warning", w)
		}
	}
}

// outcomeTimeout bounds the retries of a write whose outcome is unknown.
const outcomeTimeout = time.Minute

// maxRequestBytes is the largest gRPC message that an agent accepts.
const maxRequestBytes = 4 << 20

// writeIdempotently repeats call with one idempotency key until its outcome is known. content holds the
// arguments that distinguish the write from others to the same object. call's parameter again
// reports that an earlier attempt may have been applied.
func writeIdempotently[A any](ctx context.Context, c *Client, operation string, content [][]byte, call func(ctx context.Context, id string, again bool, o ...grpc.CallOption) (A, error)) (none A, _ error) {
	// gRPC would report this with the same code as throttling.
	if slices.ContainsFunc(content, func(part []byte) bool { return len(part) >= maxRequestBytes }) {
		return none, statusError(http.StatusRequestEntityTooLarge, metav1.StatusReasonRequestEntityTooLarge, operation+": the request exceeds the API's limit of 3 MiB")
	}
	id := cmp.Or(idOf(ctx), string(uuid.NewUUID()))
	key := requestKey(ctx, id, content)
	retryCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	maybeApplied := false // by an earlier attempt
	for wait := minRetryDelay; ; wait = backoff.Next(wait, minRetryDelay, maxRetryDelay) {
		var server peer.Peer // set once the request has been sent
		response, err := call(retryCtx, key, maybeApplied, grpc.Peer(&server))
		if err == nil {
			return response, nil
		}
		internal := isInternalError(err)
		err = c.translateError(ctx, err)
		sent := maybeApplied || server.Addr != nil
		// The empty cases retry, and so does an error that matches no case, such as a lost connection.
		var refused *Error
		switch {
		case internal, sent && errors.Is(err, ErrClosed):
			return response, &outcomeUnknownError{operation, id, err}
		case errors.Is(err, ErrOutcomeUnknown):
		case maybeApplied && (errors.Is(err, ErrUnavailable) || errors.Is(err, ErrTooManyRequests)):
		case maybeApplied && (errors.Is(err, ErrUnauthorized) || errors.Is(err, errors.ErrUnsupported)):
			return response, &outcomeUnknownError{operation, id, err} // the key was not looked up
		case !sent, errors.As(err, &refused), errors.Is(err, errors.ErrUnsupported): // a definite failure
			return response, err
		}
		if !maybeApplied {
			maybeApplied = true
			giveUp := time.AfterFunc(outcomeTimeout, cancel)
			defer giveUp.Stop()
		}
		select {
		case <-retryCtx.Done():
			return response, &outcomeUnknownError{operation, id, err}
		case <-time.After(wait):
		}
	}
}

// isInternalError reports whether the agent failed unexpectedly, so that err does not show whether the
// request was applied.
func isInternalError(err error) bool {
	s := status.Convert(err)
	return len(s.Details()) == 0 && (s.Code() == codes.Internal || s.Code() == codes.Unknown)
}

// receiveList makes a call that returns a list, with failover, and reports its warnings.
func (c *Client) receiveList(ctx context.Context, method string, call func(context.Context) (grpc.ServerStreamingClient[messages.ListPart], error)) (data []byte, err error) {
	var warnings []string
	err = c.conn.request(ctx, method, func(ctx context.Context) error {
		parts, err := call(ctx)
		if err == nil {
			data, warnings, err = joinParts(parts)
		}
		return err
	})
	warn(ctx, warnings)
	return data, err
}

// joinParts receives and concatenates the parts of a list.
func joinParts(from grpc.ServerStreamingClient[messages.ListPart]) (data []byte, warnings []string, err error) {
	for {
		m, err := from.Recv()
		switch {
		case err == io.EOF:
			return data, warnings, nil
		case err != nil:
			return nil, nil, err
		}
		data = append(data, m.Data...)
		warnings = append(warnings, m.Warnings...)
	}
}
