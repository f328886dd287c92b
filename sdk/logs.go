package sdk

import (
	"context"
	"io"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// logPingTimeout is how long a quiet log's connection goes unchecked, and how long the check can take.
const logPingTimeout = 15 * time.Second

// Logs opens the log of a container. o.Container can be empty if the pod has only one. With
// o.Follow, the log continues until the container exits. The user must be able to get pods/log.
//
// Close the result. Its Read method returns io.EOF only at the end of the log, and [ErrNoAgent] if
// the connection is lost. To resume, call Logs again with o.SinceTime.
func (c *Client) Logs(ctx context.Context, namespace, pod string, o corev1.PodLogOptions) (io.ReadCloser, error) {
	stream, err := c.newPodStream(ctx, namespace, pod, "log", &o)
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{
		DialContext:         stream.dial,
		TLSClientConfig:     stream.tls,
		TLSHandshakeTimeout: logPingTimeout,
		Protocols:           new(http.Protocols),
		HTTP2:               &http.HTTP2Config{SendPingTimeout: logPingTimeout, PingTimeout: logPingTimeout},
	}
	transport.Protocols.SetHTTP2(true)
	transport.Protocols.SetUnencryptedHTTP2(true)
	request := &http.Request{Method: http.MethodGet, URL: stream.url("http"), Header: stream.header}
	response, err := transport.RoundTrip(request.WithContext(stream.ctx))
	if err != nil {
		defer stream.close() // deferred, because closing first would hide err behind a canceled context
		return nil, stream.interrupted(err)
	}
	log := &logReader{stream: stream, body: response.Body}
	if response.StatusCode != http.StatusOK {
		defer log.Close()
		if response.StatusCode == http.StatusNoContent {
			return nil, &Error{status: apierrors.NewBadRequest("pod " + pod + " does not have a host assigned").Status()}
		}
		return nil, responseError(response)
	}
	stream.warn(response)
	return log, nil
}

type logReader struct {
	stream *podStream
	body   io.ReadCloser
}

// Read implements [io.Reader].
func (l *logReader) Read(b []byte) (int, error) {
	n, err := l.body.Read(b)
	if err != nil && err != io.EOF {
		err = l.stream.interrupted(err)
	}
	return n, err
}

// Close implements [io.Closer].
func (l *logReader) Close() error {
	defer l.stream.close()
	return l.body.Close()
}
