package sdk

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"time"

	"google.golang.org/grpc/status"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/messages"
)

// Event is one change reported by [Objects.Watch].
type Event[T Object] struct {
	Type   watch.EventType // Added, Modified or Deleted; Bookmark if AllowWatchBookmarks is set
	Object T               // the new state; for Deleted, the final state with the version of the deletion
}

// Watch iterates over the changes to the objects that match options. If
// options.ResourceVersion is set, from a [List] or from an object, Watch reports every
// change after that version. Otherwise it first reports all existing objects as Added.
// An object that stops matching the selectors is reported as Deleted.
//
// Watch resumes automatically after a lost connection, after the agent closes the
// watch, and after the agent disconnects it for reading too slowly. It stops with an
// error in these cases:
//
//   - The changes since the last event have expired. The error is [ErrGone]: list the
//     objects again and start a new watch.
//   - No server delivers the initial objects. Like a list, they are received completely
//     before the first is reported.
//   - The agent rejects the watch with a permanent error, ctx ends, or the client is closed.
//
// A [Cache] recovers from the first two cases by itself.
//
// If options.TimeoutSeconds is positive, the iteration ends after that time. It then reports an
// error only if the watch was not established at that moment.
func (o Objects[T]) Watch(ctx context.Context, options metav1.ListOptions) iter.Seq2[Event[T], error] {
	return func(yield func(Event[T], error) bool) {
		ctx, cancel := o.client.conn.untilClosed(ctx)
		defer cancel()
		w := resumableWatch[T]{objects: o, options: options, version: options.ResourceVersion}
		w.normalizeVersion()
		if seconds := options.TimeoutSeconds; seconds != nil && *seconds > 0 {
			// Not a deadline, which gRPC would pass on: the server could then end the stream first.
			var expire context.CancelCauseFunc
			ctx, expire = context.WithCancelCause(ctx)
			timeout := time.Duration(min(*seconds, math.MaxInt32)) * time.Second // capped against overflow
			timer := time.AfterFunc(timeout, func() { expire(errWatchTimeout) })
			defer timer.Stop()
		}
		w.options.TimeoutSeconds = nil
		for {
			s, err := w.open(ctx)
			if err == nil {
				err = w.deliver(s, yield)
				if err == nil || errors.Is(context.Cause(ctx), errWatchTimeout) {
					return
				}
			}
			if err = w.awaitRetry(ctx, err); err != nil {
				yield(Event[T]{}, err)
				return
			}
		}
	}
}

var errWatchTimeout = fmt.Errorf("no server was serving the watch when its timeout expired: %w", context.DeadlineExceeded)

// deliver yields the events of s, and closes it. It returns nil if the consumer has stopped.
func (w *resumableWatch[T]) deliver(s *stream[T], yield func(Event[T], error) bool) error {
	defer s.close()
	for {
		e, err := s.next()
		if err != nil {
			return err
		}
		w.advance(e)
		if wanted := e.Type != watch.Bookmark || w.options.AllowWatchBookmarks; wanted && !yield(e, nil) {
			return nil
		}
	}
}

// resumableWatch tracks the resource version from which an interrupted watch resumes.
type resumableWatch[T Object] struct {
	objects    Objects[T]
	options    metav1.ListOptions
	version    string // of the last event; empty until all initial objects have arrived
	retryDelay time.Duration
}

// normalizeVersion treats the resource version "0" as unset.
func (w *resumableWatch[T]) normalizeVersion() {
	if w.version == "0" {
		w.version = ""
	}
}

// open begins to watch where the last watch ended.
func (w *resumableWatch[T]) open(ctx context.Context) (*stream[T], error) {
	options := w.options
	options.AllowWatchBookmarks = true
	options.ResourceVersion = w.version
	options.ResourceVersionMatch = ""
	options.SendInitialEvents = nil
	if w.version == "" {
		yes := true
		options.SendInitialEvents = &yes
		options.ResourceVersionMatch = metav1.ResourceVersionMatchNotOlderThan
	}
	s, err := w.objects.open(ctx, options)
	if err == nil {
		w.retryDelay = 0
	}
	return s, err
}

// advance records the resource version of e. Initial objects have arbitrary older versions, so only the
// bookmark that follows them counts.
func (w *resumableWatch[T]) advance(e Event[T]) {
	if w.version != "" || isInitialEventsEnd(e) {
		w.version = e.Object.GetResourceVersion()
	}
}

// isInitialEventsEnd reports whether e is the bookmark that follows the initial objects.
func isInitialEventsEnd[T Object](e Event[T]) bool {
	return e.Type == watch.Bookmark && e.Object.GetAnnotations()[metav1.InitialEventsAnnotationKey] == "true"
}

// awaitRetry waits until a watch that ended with err can be reopened. It returns an error if it cannot.
func (w *resumableWatch[T]) awaitRetry(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	switch {
	case !isTransient(err):
		return err
	case w.version == "":
		return fmt.Errorf("watch %s: interrupted while receiving the initial objects: %w", w.objects.kind.Kind, err)
	}
	return w.backOff(ctx)
}

// backOff sleeps for a delay that doubles with each call, until a watch opens.
func (w *resumableWatch[T]) backOff(ctx context.Context) error {
	w.retryDelay = backoff.Next(w.retryDelay, minRetryDelay, maxRetryDelay)
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(w.retryDelay):
		return nil
	}
}

// isTransient reports whether a watch that ended with err can be retried.
func isTransient(err error) bool {
	for _, kind := range []error{io.EOF, ErrNoAgent, ErrUnavailable, ErrTooManyRequests, errSlowClient} {
		if errors.Is(err, kind) {
			return true
		}
	}
	return false
}

// watchWindow is the number of events that the agent may send ahead of the consumer.
const watchWindow = 256

// watchingHeader is the response header with which the agent confirms that a watch is established.
const watchingHeader = "troupe-watching"

// stream is one watch of an agent.
type stream[T Object] struct {
	objects    Objects[T]
	ctx        context.Context //nolint:containedctx // a watch is a long-running call
	cancel     context.CancelFunc
	call       messages.Objects_WatchObjectsClient
	events     chan *messages.ObjectChanged // closed when the stream ends
	endErr     error                        // the cause; valid once events is closed
	uncredited uint32                       // consumed events that have not been credited to the agent's window yet
	initial    []Event[T]                   // received, but not yet returned by next
}

// open starts a watch, with failover. It receives the initial objects before it returns, because
// a watch that is disconnected among them, as one with a slow consumer would be, cannot resume.
func (o Objects[T]) open(ctx context.Context, options metav1.ListOptions) (*stream[T], error) {
	encoded, err := o.encodeOptions(&options)
	if err != nil {
		return nil, err
	}
	var s *stream[T]
	err = o.client.conn.withFailover(func() error {
		s = &stream[T]{objects: o, events: make(chan *messages.ObjectChanged, watchWindow)}
		s.ctx, s.cancel = context.WithCancel(ctx)
		err := s.start(encoded)
		if err == nil && options.SendInitialEvents != nil {
			err = s.receiveInitial()
		}
		if err != nil {
			s.close()
		}
		return err
	})
	if err != nil {
		return nil, s.translate(ctx, err)
	}
	return s, nil
}

// start returns when the server has accepted or rejected the watch.
func (s *stream[T]) start(options []byte) (err error) {
	if s.call, err = s.objects.client.objects.WatchObjects(s.ctx); err != nil {
		return err
	}
	// After a failed Send or Header, Recv returns the reason.
	_ = s.call.Send(&messages.WatchObjects{Place: s.objects.objectRef("", ""), Options: options, More: watchWindow})
	if header, _ := s.call.Header(); len(header.Get(watchingHeader)) == 0 {
		if _, err := s.call.Recv(); err != nil {
			return err
		}
	}
	go s.read()
	return nil
}

func (s *stream[T]) receiveInitial() error {
	for {
		e, err := s.receive()
		if err != nil {
			return err
		}
		s.initial = append(s.initial, e)
		if isInitialEventsEnd(e) {
			return nil
		}
	}
}

// read receives messages independently of the consumer, so that the agent can always deliver the error
// that ends a watch. s.events has capacity for a whole window.
func (s *stream[T]) read() {
	defer close(s.events)
	for {
		m, err := s.call.Recv()
		if err != nil {
			s.endErr = err
			return
		}
		select {
		case s.events <- m:
		case <-s.ctx.Done(): // the send blocks only if the agent exceeds the window
			s.endErr = s.ctx.Err()
			return
		}
	}
}

// next waits for the next event. It returns io.EOF if the agent has closed the watch, which it does
// periodically.
func (s *stream[T]) next() (Event[T], error) {
	switch {
	case s.objects.client.conn.closed():
		return Event[T]{}, ErrClosed
	case s.ctx.Err() != nil:
		return Event[T]{}, s.ctx.Err()
	case len(s.initial) > 0:
		e := s.initial[0]
		s.initial[0] = Event[T]{} // lets the object be garbage collected
		s.initial = s.initial[1:]
		return e, nil
	}
	e, err := s.receive()
	return e, s.translate(s.ctx, err)
}

// translate converts a gRPC error to one of this package, and leaves others, such as io.EOF.
func (s *stream[T]) translate(ctx context.Context, err error) error {
	if _, ok := status.FromError(err); !ok {
		return err
	}
	return s.objects.client.translateError(ctx, err)
}

// receive waits for the next event from the server.
func (s *stream[T]) receive() (Event[T], error) {
	m, ok := <-s.events
	if !ok {
		return Event[T]{}, s.endErr
	}
	s.uncredited++
	if s.uncredited == watchWindow/2 {
		// read reports connection errors.
		_ = s.call.Send(&messages.WatchObjects{More: s.uncredited})
		s.uncredited = 0
	}
	e := Event[T]{Type: watch.EventType(m.Type), Object: newObject[T]()}
	if err := decode(m.Object, e.Object); err != nil {
		return Event[T]{}, fmt.Errorf("decode a %s event from the agent: %w", s.objects.kind.Kind, err)
	}
	return e, nil
}

func (s *stream[T]) close() { s.cancel() }
