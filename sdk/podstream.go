package sdk

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/conversion/queryparams"
	"k8s.io/apimachinery/pkg/runtime/schema"
	utilnet "k8s.io/apimachinery/pkg/util/net"
)

// podStream is one request for a pod's log or exec subresource. These exist only in the REST API,
// so a podStream opens its own connection, with the client's credentials.
type podStream struct {
	client      *Client
	pod         string // NAMESPACE/NAME
	path, query string
	header      http.Header
	tls         *tls.Config // nil on the unix socket

	conn atomic.Pointer[net.Conn] // nil until dial has succeeded

	ctx   context.Context         // closes the connection when it ends
	abort context.CancelCauseFunc // cancels ctx with the error to report
	close func()                  // cancels ctx when the request is done
}

// newPodStream does not connect yet. The caller must close the result.
func (c *Client) newPodStream(ctx context.Context, namespace, pod, subresource string, options any) (*podStream, error) {
	if err := checkName("pod", namespace, pod); err != nil {
		return nil, err
	}
	query, err := queryparams.Convert(options)
	if err != nil {
		return nil, err
	}
	s := &podStream{
		client: c, pod: namespace + "/" + pod, tls: c.transport.TLS.Clone(),
		path: "/api/v1/namespaces/" + namespace + "/pods/" + pod + "/" + subresource, query: query.Encode(),
		header: http.Header{"User-Agent": {userAgent}},
	}
	if s.tls != nil {
		s.tls.NextProtos = nil // logs and exec need different versions of HTTP
	}
	maps.Copy(s.header, c.transport.Impersonate)
	if authorize := c.transport.Authorization; authorize != nil {
		header, err := authorize(ctx)
		if err != nil {
			return nil, classifiedf(ErrUnauthorized, "%w", err)
		}
		if header != "" {
			s.header.Set("Authorization", header)
		}
	}
	if c.conn.closed() {
		return nil, ErrClosed
	}
	ctx, s.close = c.conn.untilClosed(ctx)
	s.ctx, s.abort = context.WithCancelCause(ctx)
	return s, nil
}

// checkName rejects a name that is missing, or that would select something else as a part of a path.
func checkName(kind, namespace, name string) error {
	for _, part := range []string{namespace, name} {
		if part == "" || len(content.IsPathSegmentName(part)) > 0 {
			return badRequestf("%s %q in namespace %q: specify a valid name and namespace", kind, name, namespace)
		}
	}
	return nil
}

// url returns the request's URL for the scheme "http" or "ws", or its TLS variant. dial ignores the host.
func (s *podStream) url(scheme string) *url.URL {
	if s.tls != nil {
		scheme += "s"
	}
	return &url.URL{Scheme: scheme, Host: "troupe", Path: s.path, RawQuery: s.query}
}

func (s *podStream) dial(context.Context, string, string) (net.Conn, error) {
	conn, err := s.client.dialRaw(s.ctx)
	if err == nil {
		s.conn.Store(&conn)
		context.AfterFunc(s.ctx, func() { conn.Close() })
	}
	return conn, err
}

// interrupted explains an error of the connection.
func (s *podStream) interrupted(err error) error {
	if s.ctx.Err() != nil {
		return context.Cause(s.ctx)
	}
	if conn := s.conn.Load(); conn != nil { // other servers may work
		return classifiedf(ErrNoAgent, "pod %s: the connection to %v failed: %v", s.pod, (*conn).RemoteAddr(), err)
	}
	return fmt.Errorf("pod %s: %w at %s: %v", s.pod, ErrNoAgent, s.client.target, err)
}

func (s *podStream) warn(response *http.Response) {
	warnings, _ := utilnet.ParseWarningHeaders(response.Header.Values("Warning")) // skips malformed headers
	for _, w := range warnings {
		warn(s.ctx, []string{w.Text})
	}
}

// responseError returns the [*Error] for a REST request that was rejected.
func responseError(response *http.Response) error {
	body, _ := io.ReadAll(io.LimitReader(response.Body, 64<<10)) // without a body, the status code is enough
	var status metav1.Status
	if json.Unmarshal(body, &status) != nil || status.Status != metav1.StatusFailure {
		// The body is not a Status, so derive one from the HTTP status code alone.
		status = apierrors.NewGenericServerResponse(response.StatusCode, http.MethodGet, schema.GroupResource{}, "", "", 0, false).Status()
		status.Message = response.Status + ": " + strings.TrimSpace(string(body))
	}
	return &Error{status: status}
}
