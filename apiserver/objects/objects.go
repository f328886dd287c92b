// Package objects implements the gRPC service of messages/objects.proto, which reads and
// writes API objects.
//
// Each call is passed in-process to the REST handlers. Those handlers, not the stores below
// them, implement managed fields, server-side apply, patches, option validation, admission,
// warnings, limits and timeouts, so sharing them keeps gRPC and REST consistent. Both use the
// same object encoding, and the bytes pass through unchanged.
package objects

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/conversion/queryparams"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	utilnet "k8s.io/apimachinery/pkg/util/net"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/apinote"
	"github.com/troupe-sh/troupe/messages"
)

// partSize is how much of a list one message carries.
const partSize = 1 << 20

// Server implements [messages.ObjectsServer].
type Server struct {
	messages.UnimplementedObjectsServer
	rest    http.Handler
	replica *journal.Hub
}

// New returns a Server that forwards to the REST handler. replica is used to recognize custom resources.
func New(rest http.Handler, replica *journal.Hub) *Server {
	return &Server{rest: rest, replica: replica}
}

// CreateObject implements [messages.ObjectsServer].
func (s *Server) CreateObject(ctx context.Context, m *messages.CreateObject) (*messages.Object, error) {
	return s.forwardObject(call{
		ctx: ctx, method: http.MethodPost, target: m.Place, options: &metav1.CreateOptions{}, encodedOptions: m.Options,
		body: m.Object, contentType: runtime.ContentTypeProtobuf, idempotencyKey: m.Id,
	})
}

// GetObject implements [messages.ObjectsServer].
func (s *Server) GetObject(ctx context.Context, m *messages.GetObject) (*messages.Object, error) {
	return s.forwardObject(call{ctx: ctx, method: http.MethodGet, target: m.Place, options: &metav1.GetOptions{}, encodedOptions: m.Options})
}

// ListObjects implements [messages.ObjectsServer].
func (s *Server) ListObjects(m *messages.ListObjects, stream grpc.ServerStreamingServer[messages.ListPart]) error {
	return s.forwardList(call{
		ctx: stream.Context(), method: http.MethodGet, target: m.Place, options: &metav1.ListOptions{}, encodedOptions: m.Options,
	}, stream)
}

// UpdateObject implements [messages.ObjectsServer].
func (s *Server) UpdateObject(ctx context.Context, m *messages.UpdateObject) (*messages.Object, error) {
	return s.forwardObject(call{
		ctx: ctx, method: http.MethodPut, target: m.Place, options: &metav1.UpdateOptions{}, encodedOptions: m.Options,
		body: m.Object, contentType: runtime.ContentTypeProtobuf, idempotencyKey: m.Id,
	})
}

// PatchObject implements [messages.ObjectsServer].
func (s *Server) PatchObject(ctx context.Context, m *messages.PatchObject) (*messages.Object, error) {
	return s.forwardObject(call{
		ctx: ctx, method: http.MethodPatch, target: m.Place, options: &metav1.PatchOptions{}, encodedOptions: m.Options,
		body: m.Patch, contentType: m.Type, idempotencyKey: m.Id,
	})
}

// DeleteObject implements [messages.ObjectsServer].
func (s *Server) DeleteObject(ctx context.Context, m *messages.DeleteObject) (*messages.Object, error) {
	body, err := deleteOptions(m.Options)
	if err != nil {
		return nil, err
	}
	return s.forwardObject(call{
		ctx: ctx, method: http.MethodDelete, target: m.Place, body: body, contentType: runtime.ContentTypeProtobuf, idempotencyKey: m.Id,
	})
}

// DeleteObjects implements [messages.ObjectsServer]. Its idempotency key is in the metadata.
func (s *Server) DeleteObjects(m *messages.DeleteObjects, stream grpc.ServerStreamingServer[messages.ListPart]) error {
	body, err := deleteOptions(m.Options)
	if err != nil {
		return err
	}
	return s.forwardList(call{
		ctx: stream.Context(), method: http.MethodDelete, target: m.Place, options: &metav1.ListOptions{}, encodedOptions: m.Selected,
		body: body, contentType: runtime.ContentTypeProtobuf,
		idempotencyKey: strings.Join(metadata.ValueFromIncomingContext(stream.Context(), "idempotency-key"), ","),
	}, stream)
}

// deleteOptions converts encoded DeleteOptions to the body of a DELETE request.
func deleteOptions(encoded []byte) ([]byte, error) {
	o := &metav1.DeleteOptions{}
	if err := o.Unmarshal(encoded); err != nil {
		return nil, badRequest("the options are not a valid metav1.DeleteOptions: %v", err)
	}
	o.APIVersion, o.Kind = "v1", "DeleteOptions"
	var body bytes.Buffer
	err := protobuf.NewSerializer(nil, nil).Encode(o, &body) // encoding needs no scheme
	return body.Bytes(), err
}

// call is a gRPC call to forward to the REST handlers.
type call struct {
	ctx            context.Context //nolint:containedctx // scoped to one request
	method         string
	target         *messages.ObjectPlace                // the kind, namespace, name and subresource
	options        interface{ Unmarshal([]byte) error } // to be read from encodedOptions; they become the query
	encodedOptions []byte
	watch          bool
	body           []byte
	contentType    string // the type of body
	idempotencyKey string
}

// request converts the call to a REST request.
func (c call) request(replica *journal.Hub) (*http.Request, error) {
	path, err := c.path(replica)
	if err != nil {
		return nil, err
	}
	query := url.Values{}
	if c.options != nil {
		if err := c.options.Unmarshal(c.encodedOptions); err != nil {
			return nil, badRequest("the options are not a valid %T: %v", c.options, err)
		}
		if o, ok := c.options.(*metav1.ListOptions); ok {
			o.Watch = c.watch
		}
		if query, err = queryparams.Convert(c.options); err != nil {
			return nil, badRequest("options: %v", err)
		}
	}
	u := &url.URL{Path: path, RawQuery: query.Encode()}
	from := "@" // the peer address of a unix socket
	if p, ok := peer.FromContext(c.ctx); ok {
		from = p.Addr.String()
	}
	r := &http.Request{
		Method: c.method, URL: u, RequestURI: u.RequestURI(), Host: "localhost",
		Proto: "HTTP/2.0", ProtoMajor: 2, RemoteAddr: from,
		Header:        http.Header{"Accept": {runtime.ContentTypeProtobuf}},
		Body:          io.NopCloser(bytes.NewReader(c.body)),
		ContentLength: int64(len(c.body)),
	}
	if len(c.body) > 0 {
		r.Header.Set("Content-Type", c.contentType)
	}
	if c.idempotencyKey != "" {
		r.Header.Set("Idempotency-Key", c.idempotencyKey)
	}
	md, _ := metadata.FromIncomingContext(c.ctx)
	if trace := md.Get("traceparent"); len(trace) > 0 {
		r.Header.Set("Traceparent", trace[0])
	}
	if len(md.Get("user-agent")) > 0 {
		r.Header.Set("User-Agent", md.Get("user-agent")[0]) // the default field manager
	}
	if len(md.Get("troupe-at")) > 0 {
		r.Header.Set("Troupe-At", md.Get("troupe-at")[0]) // for reads of a past state
	}
	return r.WithContext(c.ctx), nil
}

// path returns the call's REST path.
func (c call) path(replica *journal.Hub) (string, error) {
	target := c.target
	gvk := schema.GroupVersionKind{Group: target.GetGroup(), Version: target.GetVersion(), Kind: target.GetKind()}
	kind := kindOf(gvk)
	if kind == nil && replica.Snapshot().KindNamed(gvk.GroupKind()) != nil {
		return "", statusError(metav1.Status{
			Status: metav1.StatusFailure, Code: http.StatusNotAcceptable, Reason: metav1.StatusReasonNotAcceptable,
			Details: &metav1.StatusDetails{Group: gvk.Group, Kind: gvk.Kind},
			Message: fmt.Sprintf("%s (%s) is a custom resource, in the group troupe.sh or not the storage version, so it has no protobuf encoding; use the REST API, as kubectl and client-go's dynamic client do", gvk.Kind, gvk.GroupVersion()),
		}, nil)
	}
	if kind == nil {
		return "", statusError(metav1.Status{
			Status: metav1.StatusFailure, Code: http.StatusNotFound, Reason: metav1.StatusReasonNotFound,
			Details: &metav1.StatusDetails{Group: gvk.Group, Kind: gvk.Kind},
			Message: fmt.Sprintf("Troupe does not have %s (%s); \"troupe api-resources\" lists the supported resources", gvk.Kind, gvk.GroupVersion()),
		}, nil)
	}
	isCollection := target.Name == "" && c.method != http.MethodPost
	switch {
	case kind.Namespaced && target.Namespace == "" && !isCollection:
		return "", badRequest("%s is namespaced: specify a namespace", kind.Kind)
	case !kind.Namespaced && target.Namespace != "":
		return "", badRequest("%s is cluster-scoped, but namespace %q was specified", kind.Kind, target.Namespace)
	case target.Subresource != "" && target.Name == "":
		return "", badRequest("subresource %s of a %s requires the object's name", target.Subresource, kind.Kind)
	}
	path := "/api/" + kind.Version
	if kind.Group != "" {
		path = "/apis/" + kind.Group + "/" + kind.Version
	}
	if target.Namespace != "" {
		path += "/namespaces/" + target.Namespace
	}
	path += "/" + kind.Resource
	for _, part := range []string{target.Namespace, target.Name, target.Subresource} {
		if problems := content.IsPathSegmentName(part); len(problems) > 0 {
			return "", badRequest("invalid name %q: %s", part, strings.Join(problems, ", "))
		}
	}
	for _, part := range []string{target.Name, target.Subresource} {
		if part != "" {
			path += "/" + part
		}
	}
	return path, nil
}

// kindOf returns the built-in kind gvk, or nil if there is none or it has no protobuf encoding.
func kindOf(gvk schema.GroupVersionKind) *api.Kind {
	for _, k := range api.Kinds() {
		if k.GroupVersionKind == gvk && !k.JSON {
			return k
		}
	}
	return nil
}

// forwardObject forwards a call that returns one object.
func (s *Server) forwardObject(c call) (*messages.Object, error) {
	if c.target.GetName() == "" && c.method != http.MethodPost {
		// Without a name, the REST request would apply to the whole collection.
		return nil, badRequest("the %s has no name", c.target.GetKind())
	}
	r, err := c.request(s.replica)
	if err != nil {
		return nil, err
	}
	w := &responseRecorder{}
	s.rest.ServeHTTP(w, r)
	if err := w.grpcError(r); err != nil {
		return nil, err
	}
	return &messages.Object{Object: w.body, Warnings: w.warnings()}, nil
}

// forwardList forwards a call that returns a list.
func (s *Server) forwardList(c call, stream grpc.ServerStreamingServer[messages.ListPart]) error {
	if c.target.GetName() != "" {
		return badRequest("the name %q is not allowed in a request for a collection: request the single object instead", c.target.GetName())
	}
	r, err := c.request(s.replica)
	if err != nil {
		return err
	}
	w := &listWriter{stream: stream}
	s.rest.ServeHTTP(w, r)
	switch err := w.grpcError(r); {
	case err != nil:
		return err
	case w.sendErr != nil:
		return w.sendErr
	}
	return stream.Send(&messages.ListPart{Data: w.body, Warnings: w.warnings()})
}

// responseRecorder records a REST response.
type responseRecorder struct {
	header http.Header
	code   int
	body   []byte
}

// Header implements [http.ResponseWriter].
func (a *responseRecorder) Header() http.Header {
	if a.header == nil {
		a.header = http.Header{}
	}
	return a.header
}

// WriteHeader implements [http.ResponseWriter].
func (a *responseRecorder) WriteHeader(code int) {
	if a.code == 0 {
		a.code = code
	}
}

// Write implements [http.ResponseWriter].
func (a *responseRecorder) Write(p []byte) (int, error) {
	a.WriteHeader(http.StatusOK)
	a.body = append(a.body, p...)
	return len(p), nil
}

// warnings returns the texts of the Warning headers.
func (a *responseRecorder) warnings() (texts []string) {
	found, _ := utilnet.ParseWarningHeaders(a.header.Values("Warning")) // this server wrote them, so they are well formed
	for _, w := range found {
		if w.Code != apinote.Code {
			texts = append(texts, strings.ToValidUTF8(w.Text, "?"))
		}
	}
	return texts
}

var statusCodec = protobuf.NewSerializer(metav1Scheme(), metav1Scheme())

// metav1Scheme returns a scheme with Status and the other metav1 types.
func metav1Scheme() *runtime.Scheme {
	s := runtime.NewScheme()
	metav1.AddToGroupVersion(s, schema.GroupVersion{Version: "v1"})
	return s
}

// grpcError returns the gRPC error for a failed response, or nil.
func (a *responseRecorder) grpcError(r *http.Request) error {
	if a.code < http.StatusBadRequest {
		return nil
	}
	st := metav1.Status{}
	var err error
	switch media, _, _ := mime.ParseMediaType(a.header.Get("Content-Type")); media {
	case runtime.ContentTypeProtobuf:
		_, _, err = statusCodec.Decode(a.body, nil, &st)
	case runtime.ContentTypeJSON:
		err = json.Unmarshal(a.body, &st)
	}
	if err != nil || st.Status != metav1.StatusFailure { // the body is not a Status, such as plain text from a filter
		wait, _ := strconv.Atoi(a.header.Get("Retry-After"))
		const unexpectedResponse = true
		st = apierrors.NewGenericServerResponse(a.code, r.Method, schema.GroupResource{}, "", string(a.body), wait, unexpectedResponse).Status()
	}
	return statusError(st, a.warnings())
}

func badRequest(format string, args ...any) error {
	return statusError(apierrors.NewBadRequest(fmt.Sprintf(format, args...)).Status(), nil)
}

// statusError converts a Kubernetes Status to a gRPC error.
func statusError(st metav1.Status, warnings []string) error {
	st.APIVersion, st.Kind = "v1", "Status"
	var encoded bytes.Buffer
	if err := statusCodec.Encode(&st, &encoded); err != nil {
		return err
	}
	s := status.New(codeOf(st), strings.ToValidUTF8(st.Message, "?"))
	detailed, err := s.WithDetails(protoadapt.MessageV1Of(&messages.RequestRefused{Status: encoded.Bytes(), Warnings: warnings}))
	if err != nil {
		return err
	}
	return detailed.Err()
}

// codeOf is the gRPC code for clients that read no details.
func codeOf(st metav1.Status) codes.Code {
	switch st.Code {
	case http.StatusBadRequest, http.StatusUnprocessableEntity:
		return codes.InvalidArgument
	case http.StatusUnauthorized:
		return codes.Unauthenticated
	case http.StatusForbidden:
		return codes.PermissionDenied
	case http.StatusNotFound:
		return codes.NotFound
	case http.StatusConflict:
		if st.Reason == metav1.StatusReasonAlreadyExists {
			return codes.AlreadyExists
		}
		return codes.Aborted
	case http.StatusGone:
		return codes.OutOfRange
	case http.StatusRequestEntityTooLarge, http.StatusTooManyRequests:
		return codes.ResourceExhausted
	case http.StatusMethodNotAllowed, http.StatusNotImplemented:
		return codes.Unimplemented
	case http.StatusServiceUnavailable:
		return codes.Unavailable
	case http.StatusGatewayTimeout:
		return codes.DeadlineExceeded
	}
	return codes.Internal
}

// listWriter streams a REST response in messages of partSize.
type listWriter struct {
	responseRecorder
	stream  grpc.ServerStreamingServer[messages.ListPart]
	sendErr error
}

// Write implements [http.ResponseWriter]. It sends full parts and leaves the rest, or a whole error response,
// in body for forwardList.
func (w *listWriter) Write(p []byte) (int, error) {
	written := len(p)
	w.WriteHeader(http.StatusOK)
	for w.code < http.StatusBadRequest && w.sendErr == nil && len(w.body)+len(p) > partSize {
		n := partSize - len(w.body)
		w.sendErr = w.stream.Send(&messages.ListPart{Data: append(w.body, p[:n]...)})
		w.body, p = w.body[:0], p[n:]
	}
	w.body = append(w.body, p...)
	return written, w.sendErr
}
