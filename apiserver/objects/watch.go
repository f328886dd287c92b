package objects

import (
	"context"
	"encoding/binary"
	"fmt"
	"net/http"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/troupe-sh/troupe/messages"
)

const (
	// slowClientTimeout is how long an event waits for the client. It is shorter than the storage's own limit, which
	// closes the watch without an error.
	slowClientTimeout = 30 * time.Second
	// maxAllowance is how many events a client can request in advance.
	maxAllowance = 1 << 20
	// slowClient is the reason of a watch that is closed after slowClientTimeout.
	slowClient metav1.StatusReason = "SlowClient"
)

// WatchObjects implements [messages.ObjectsServer]. The client's first message selects the objects. The field More
// of each message allows the server to send that many more events.
func (s *Server) WatchObjects(client grpc.BidiStreamingServer[messages.WatchObjects, messages.ObjectChanged]) error {
	first, err := client.Recv()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(client.Context())
	defer cancel()
	r, err := call{
		ctx: ctx, method: http.MethodGet, target: first.Place, options: &metav1.ListOptions{}, encodedOptions: first.Options, watch: true,
	}.request(s.replica)
	if err != nil {
		return err
	}
	w := &watchWriter{client: client, ctx: ctx, cancel: cancel, timeout: slowClientTimeout, credit: newAllowance(first.More)}
	go func() { // ends with the call
		for {
			m, err := client.Recv()
			if err != nil {
				return // the client has stopped sending, or is gone, which cancels ctx
			}
			w.credit.add(m.More)
		}
	}()
	s.rest.ServeHTTP(w, r)
	if err := w.grpcError(r); err != nil {
		return err
	}
	return w.sendErr
}

// watchWriter splits a REST watch stream into events and sends them to a gRPC client.
type watchWriter struct {
	responseRecorder
	client  grpc.BidiStreamingServer[messages.WatchObjects, messages.ObjectChanged]
	ctx     context.Context //nolint:containedctx // scoped to one request
	cancel  context.CancelFunc
	credit  *allowance
	timeout time.Duration
	sendErr error
}

// WriteHeader implements [http.ResponseWriter].
func (w *watchWriter) WriteHeader(code int) {
	w.responseRecorder.WriteHeader(code)
	if w.code < http.StatusBadRequest {
		// The header tells the client that the watch has started, even if no event follows.
		w.fail(w.client.SendHeader(metadata.Pairs("troupe-watching", "true")))
	}
}

// Flush implements [http.Flusher]: events are never held back.
func (w *watchWriter) Flush() {}

// CloseNotify exists because Kubernetes' filters require it of a writer that can flush. The context signals a
// disconnect.
func (w *watchWriter) CloseNotify() <-chan bool { return nil }

// Write implements [http.ResponseWriter]. An event is its length in four bytes,
// then a metav1.WatchEvent.
func (w *watchWriter) Write(p []byte) (int, error) {
	if w.sendErr != nil {
		return len(p), nil // the request is cancelled, and about to end
	}
	_, _ = w.responseRecorder.Write(p) // cannot fail
	if w.code >= http.StatusBadRequest {
		return len(p), nil
	}
	const prefixSize = 4
	rest := w.body
	for w.sendErr == nil && len(rest) >= prefixSize {
		length := int(binary.BigEndian.Uint32(rest))
		if len(rest) < prefixSize+length {
			break
		}
		w.fail(w.send(rest[prefixSize : prefixSize+length]))
		rest = rest[prefixSize+length:]
	}
	w.body = append(w.body[:0], rest...) // keep an incomplete event for the next Write
	return len(p), nil
}

// fail records the first error and cancels the watch. It does nothing if err is nil.
func (w *watchWriter) fail(err error) {
	if err != nil && w.sendErr == nil {
		w.sendErr = err
		w.cancel()
	}
}

func (w *watchWriter) send(encoded []byte) error {
	var event metav1.WatchEvent
	if err := event.Unmarshal(encoded); err != nil {
		return fmt.Errorf("decode a watch event: %w", err)
	}
	if event.Type == string(watch.Error) {
		st := metav1.Status{}
		if _, _, err := statusCodec.Decode(event.Object.Raw, nil, &st); err != nil {
			return fmt.Errorf("decode the final status of a watch: %w", err)
		}
		return statusError(st, nil)
	}
	switch err := w.credit.take(w.ctx, w.timeout); {
	case err == errSlow: //nolint:errorlint // take does not wrap it
		return statusError(metav1.Status{
			Status: metav1.StatusFailure, Code: http.StatusTooManyRequests, Reason: slowClient,
			Message: fmt.Sprintf("the watch was closed because the client read no event for %s; watch again from the last resource version received", w.timeout),
		}, nil)
	case err != nil:
		return err
	}
	return w.client.Send(&messages.ObjectChanged{Type: event.Type, Object: event.Object.Raw})
}

// allowance is the flow control credit: how many more events the client accepts. Only one goroutine may call take.
type allowance struct {
	mu    sync.Mutex
	left  uint32
	added chan struct{}
}

func newAllowance(n uint32) *allowance {
	return &allowance{left: min(n, maxAllowance), added: make(chan struct{}, 1)}
}

func (a *allowance) add(n uint32) {
	a.mu.Lock()
	a.left = min(a.left+min(n, maxAllowance), maxAllowance) // the inner min prevents an overflow
	a.mu.Unlock()
	select {
	case a.added <- struct{}{}:
	default:
	}
}

var errSlow = fmt.Errorf("the watch client is too slow")

// take waits until one more event is allowed.
func (a *allowance) take(ctx context.Context, timeout time.Duration) error {
	var expired <-chan time.Time
	for {
		a.mu.Lock()
		if a.left > 0 {
			a.left--
			a.mu.Unlock()
			return nil
		}
		a.mu.Unlock()
		if expired == nil {
			timer := time.NewTimer(timeout)
			defer timer.Stop()
			expired = timer.C
		}
		select {
		case <-a.added:
		case <-expired:
			return errSlow
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
