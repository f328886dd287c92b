package ctrd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	apievents "github.com/containerd/containerd/api/events"
	coreevents "github.com/containerd/containerd/v2/core/events"
	"github.com/containerd/typeurl/v2"

	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/runtime/container"
)

const (
	// topicHello is the topic of the probe events with which open confirms a subscription.
	topicHello = "/troupe/hello"

	helloEvery   = 20 * time.Millisecond
	reconnectMin = 50 * time.Millisecond
	reconnectMax = time.Second
)

// events translates containerd's events and delivers them to subscribers.
type events struct {
	runtime *Runtime
	cancel  context.CancelFunc
	done    sync.WaitGroup

	mu          sync.Mutex
	subscribers map[int]func(container.Event)
	next        int // the next key in subscribers
	queue       []container.Event
	wake        chan struct{} // tells deliver that queue has grown
}

// listen subscribes to containerd's events and returns once the subscription is active.
func (r *Runtime) listen(ctx context.Context) (*events, error) {
	lifetimeCtx, cancel := context.WithCancel(r.withNamespace(context.Background()))
	e := &events{runtime: r, cancel: cancel, subscribers: map[int]func(container.Event){}, wake: make(chan struct{}, 1)}
	first, err := e.open(ctx, lifetimeCtx)
	if err != nil {
		cancel()
		return nil, err
	}
	e.done.Go(func() { e.run(lifetimeCtx, first) })
	e.done.Go(func() { e.deliver(lifetimeCtx) })
	return e, nil
}

func (e *events) close() {
	e.cancel()
	e.done.Wait()
}

// stream is an active subscription.
type stream struct {
	events <-chan *coreevents.Envelope
	errs   <-chan error
	cancel context.CancelFunc
}

// open subscribes. containerd does not acknowledge subscriptions, so open publishes a probe event until it
// receives it.
func (e *events) open(ctx, lifetimeCtx context.Context) (stream, error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	streamCtx, cancel := context.WithCancel(lifetimeCtx)
	service := e.runtime.client.EventService()
	ns := e.runtime.config.Namespace
	filter := func(topic string) string { return fmt.Sprintf("namespace==%q,topic==%q", ns, topic) }
	s := stream{cancel: cancel}
	s.events, s.errs = service.Subscribe(streamCtx,
		filter("/tasks/exit"), filter("/containers/delete"),
		filter("/images/create"), filter("/images/update"), filter("/images/delete"), filter(topicHello))
	nonce := rand.Text()
	tick := time.NewTicker(helloEvery)
	defer tick.Stop()
	for {
		// The probe needs a registered event type; ContainerUpdate only carries the nonce.
		if err := service.Publish(e.runtime.withNamespace(ctx), topicHello, &apievents.ContainerUpdate{ID: nonce}); err != nil {
			cancel()
			return stream{}, fmt.Errorf("publish an event: %w", translateError(err))
		}
		for waiting := true; waiting; {
			select {
			case got := <-s.events:
				if hello, err := typeurl.UnmarshalAny(got.Event); err == nil {
					if h, ok := hello.(*apievents.ContainerUpdate); ok && got.Topic == topicHello && h.ID == nonce {
						return s, nil
					}
				}
				e.handle(got)
			case err := <-s.errs:
				cancel()
				return stream{}, fmt.Errorf("subscribe to events: %w", translateError(errors.Join(err, container.ErrGone)))
			case <-tick.C:
				waiting = false
			case <-ctx.Done():
				cancel()
				return stream{}, fmt.Errorf("subscribe to events: %w", ctx.Err())
			}
		}
	}
}

// run receives events, and resubscribes after failures, until lifetimeCtx is done.
func (e *events) run(lifetimeCtx context.Context, s stream) {
	for {
		e.receive(lifetimeCtx, s)
		s.cancel()
		for wait := reconnectMin; ; wait = backoff.Next(wait, reconnectMin, reconnectMax) {
			if lifetimeCtx.Err() != nil {
				return
			}
			var err error
			attempt, cancel := context.WithTimeout(lifetimeCtx, 10*time.Second)
			s, err = e.open(attempt, lifetimeCtx)
			cancel()
			if err == nil {
				break
			}
			e.runtime.config.Log.Debug("containerd is not responding", "error", err)
			select {
			case <-lifetimeCtx.Done():
				return
			case <-time.After(wait):
			}
		}
		e.runtime.config.Log.Info("reconnected to containerd")
		// Events were not received during the outage, so the image cache may be stale, and subscribers must list again.
		e.runtime.images.invalidate()
		e.runtime.tasksListed.Store(false) // a restarted containerd may have dropped tasks
		e.emit(container.Event{Kind: container.Gap, At: time.Now()})
	}
}

func (e *events) receive(lifetimeCtx context.Context, s stream) {
	for {
		select {
		case got := <-s.events:
			e.handle(got)
		case err := <-s.errs:
			if lifetimeCtx.Err() == nil {
				e.runtime.config.Log.Warn("lost the connection to containerd; reconnecting", "error", err)
			}
			return
		case <-lifetimeCtx.Done():
			return
		}
	}
}

// handle translates one event.
func (e *events) handle(got *coreevents.Envelope) {
	event, err := typeurl.UnmarshalAny(got.Event)
	if err != nil {
		return // not expected for the subscribed topics
	}
	switch v := event.(type) {
	case *apievents.TaskExit:
		if v.ID == v.ContainerID { // otherwise it is an exec process
			e.taskExited(v.ContainerID, v.ExitStatus, v.ExitedAt.AsTime())
		}
	case *apievents.ContainerDelete:
		cached := e.runtime.cache.get(v.ID)
		e.runtime.cache.forget(v.ID)
		if cached != nil && cached.isSandboxInit {
			return
		}
		e.emit(container.Event{Kind: container.Removed, ContainerID: v.ID, At: got.Timestamp})
	case *apievents.ImageCreate, *apievents.ImageUpdate, *apievents.ImageDelete:
		e.runtime.images.invalidate()
	}
}

// taskExited records and reports the exit of a container's main process.
func (e *events) taskExited(id string, code uint32, at time.Time) {
	if cached := e.runtime.cache.get(id); cached != nil {
		state := e.runtime.readState(id, cached)
		isPodContainer := cached.sandbox != "" && !cached.isSandboxInit
		if isPodContainer && state.startedAt.IsZero() {
			return // it exited before it was started; the next Start re-creates the task
		}
		// When a shim dies, containerd reports all its tasks as killed, even those that had exited before.
		if state.exit == nil {
			e.runtime.recordExit(id, cached, code, at)
		} else {
			e.runtime.cpuLimits.restore(cached)
		}
		if cached.isSandboxInit {
			e.emit(container.Event{Kind: container.Removed, ContainerID: cached.sandbox, At: at}) // the sandbox has lost its init process
			return
		}
		if cached.exitReported.Swap(true) {
			return // as by removeTask, for the task that it killed
		}
	}
	e.emit(container.Event{Kind: container.ContainerExited, ContainerID: id, ExitCode: code, At: at})
}

// emit queues an event; deliver passes it on.
func (e *events) emit(event container.Event) {
	e.mu.Lock()
	e.queue = append(e.queue, event)
	e.mu.Unlock()
	select {
	case e.wake <- struct{}{}:
	default:
	}
}

func (e *events) deliver(lifetimeCtx context.Context) {
	for {
		select {
		case <-lifetimeCtx.Done():
			return
		case <-e.wake:
		}
		for {
			e.mu.Lock()
			if len(e.queue) == 0 {
				e.mu.Unlock()
				break
			}
			event := e.queue[0]
			e.queue = e.queue[1:]
			subscribers := maps.Clone(e.subscribers)
			e.mu.Unlock()
			for _, id := range slices.Sorted(maps.Keys(subscribers)) {
				subscribers[id](event)
			}
		}
	}
}

// Subscribe implements [container.Runtime].
func (r *Runtime) Subscribe(f func(container.Event)) (stop func()) {
	e := r.events
	e.mu.Lock()
	defer e.mu.Unlock()
	id := e.next
	e.next++
	e.subscribers[id] = f
	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		delete(e.subscribers, id)
	}
}
