package ctrd

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"syscall"
)

// resumingTransport reports a broken connection as [io.ErrUnexpectedEOF]. After that error, containerd repeats a
// request or resumes a download, a limited number of times.
type resumingTransport struct{ next http.RoundTripper }

// RoundTrip implements [http.RoundTripper].
func (t resumingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := t.next.RoundTrip(r)
	if errors.Is(err, syscall.ECONNRESET) {
		return nil, fmt.Errorf("%w: %w", io.ErrUnexpectedEOF, err)
	}
	if err != nil {
		return nil, err
	}
	response.Body = resumingBody{response.Body}
	return response, nil
}

type resumingBody struct{ io.ReadCloser }

// Read implements [io.Reader].
func (b resumingBody) Read(to []byte) (int, error) {
	n, err := b.ReadCloser.Read(to)
	if _, broken := errors.AsType[*net.OpError](err); broken {
		return n, io.ErrUnexpectedEOF // containerd does not unwrap it
	}
	return n, err
}
