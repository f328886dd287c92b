package sdk

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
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
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/apimachinery/pkg/util/uuid"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"

	"github.com/troupe-sh/troupe/messages"
)

// scheme knows the Go types of the kinds that there are.
var scheme = func() *runtime.Scheme {
	s := runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{
		corev1.AddToScheme, appsv1.AddToScheme, autoscalingv1.AddToScheme, autoscalingv2.AddToScheme, discoveryv1.AddToScheme,
		admissionregistrationv1.AddToScheme, batchv1.AddToScheme, certificatesv1.AddToScheme, coordinationv1.AddToScheme, eventsv1.AddToScheme, flowcontrolv1.AddToScheme, networkingv1.AddToScheme,
		nodev1.AddToScheme, policyv1.AddToScheme, rbacv1.AddToScheme, resourcev1.AddToScheme, schedulingv1.AddToScheme, storagev1.AddToScheme,
		apiextensionsv1.AddToScheme,
		apiregistrationv1.AddToScheme,
	} {
		if err := add(s); err != nil {
			panic(err) // two libraries that do not fit together
		}
	}
	metav1.AddToGroupVersion(s, schema.GroupVersion{Version: "v1"})
	return s
}()

var codec = protobuf.NewSerializer(scheme, scheme)

// marshaler is what all types of Kubernetes are.
type marshaler interface{ Marshal() ([]byte, error) }

// encode puts an object into Kubernetes' envelope. It only reads it.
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
	return append([]byte("k8s\x00"), data...), err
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

type idKey struct{}

// WithID returns a context that sets id as the idempotency key of a write. If the same
// call is repeated with the same id within ten minutes, the write is applied once and
// each call returns its result. By default, every call generates its own key.
func WithID(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, idKey{}, id)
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

// outcomePatience is how long the outcome of a write is asked for when the
// context does not end before.
const outcomePatience = time.Minute

// write makes a call that writes, again and again under one id for as long as
// its outcome is not known. again says that it may have been carried out before.
func write[A any](ctx context.Context, c *Client, what string, call func(ctx context.Context, id string, again bool, o ...grpc.CallOption) (A, error)) (A, error) {
	id, ok := ctx.Value(idKey{}).(string)
	if !ok || id == "" {
		id = string(uuid.NewUUID())
	}
	asking, cancel := context.WithCancel(ctx)
	defer cancel()
	open := false // whether it was carried out
	for wait := againAfter; ; wait = min(2*wait, againMost) {
		var answered peer.Peer // set once the call is on its way
		a, err := call(asking, id, open, grpc.Peer(&answered), grpc.WaitForReady(open))
		if err == nil {
			return a, nil
		}
		broke := isBroken(err)
		err = c.plain(ctx, err)
		var refused *Error
		switch {
		case errors.Is(err, ErrOutcomeUnknown):
		case broke:
			return a, &unknown{what, id, err}
		case errors.As(err, &refused):
			// Who cannot take the question says nothing of the first time.
			if !open || !errors.Is(err, ErrUnavailable) && !errors.Is(err, ErrTooManyRequests) {
				return a, err
			}
		case errors.Is(err, ErrNoAgent), errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
			if !open && answered.Addr == nil {
				return a, err // it never left
			}
		default:
			return a, err
		}
		if !open {
			open = true
			defer time.AfterFunc(outcomePatience, cancel).Stop()
		}
		select {
		case <-asking.Done():
			return a, &unknown{what, id, err}
		case <-time.After(wait):
		}
	}
}

// isBroken tells whether an agent met a bug of its own, so that it says nothing
// of what it has done.
func isBroken(err error) bool {
	s := status.Convert(err)
	return len(s.Details()) == 0 && (s.Code() == codes.Internal || s.Code() == codes.Unknown)
}

// joined reads the parts of a list.
func joined(from grpc.ServerStreamingClient[messages.ListPart]) (data []byte, warnings []string, err error) {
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
