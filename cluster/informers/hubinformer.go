package informers

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/tools/cache"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const podResource = "pods"

// hubInformer is an informer that reads the hub. Unlike client-go's informer it has no cache, so unused objects
// stay encoded however many controllers watch them. As in client-go, the store can be ahead of the
// events that a handler has received, but never behind. Like all informers here, it never resyncs.
type hubInformer struct {
	signal // closed when the handlers that were added before the start have received the initial objects
	store  *hubIndexer

	mu        sync.Mutex
	start     func(*listener) // nil until the informer runs
	stopped   bool
	listeners []*listener
}

func newHubInformer(hub *journal.Hub, kind *api.Kind) *hubInformer {
	return &hubInformer{signal: make(signal), store: &hubIndexer{indexer: indexer{hub: hub, kind: kind}, funcs: cache.Indexers{}}}
}

// RunWithContext implements [cache.SharedInformer]. It returns when ctx is done and no handler is running.
func (i *hubInformer) RunWithContext(ctx context.Context) {
	i.mu.Lock()
	if i.start != nil {
		i.mu.Unlock()
		return
	}
	var running sync.WaitGroup
	i.start = func(l *listener) {
		var listenerCtx context.Context
		listenerCtx, l.stop = context.WithCancel(ctx)
		running.Go(func() { l.run(listenerCtx) })
	}
	var initial []cache.DoneChecker
	for _, l := range i.listeners {
		i.start(l)
		initial = append(initial, l.signal)
	}
	i.mu.Unlock()

	if cache.WaitFor(ctx, "", initial...) { // "" turns logging off
		close(i.signal)
	}
	<-ctx.Done()
	i.mu.Lock()
	i.stopped = true
	i.mu.Unlock()
	running.Wait()
}

// Run implements [cache.SharedInformer].
func (i *hubInformer) Run(stop <-chan struct{}) { i.RunWithContext(wait.ContextForChannel(stop)) }

// IsStopped implements [cache.SharedInformer].
func (i *hubInformer) IsStopped() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.stopped
}

// AddEventHandler implements [cache.SharedInformer].
func (i *hubInformer) AddEventHandler(h cache.ResourceEventHandler) (cache.ResourceEventHandlerRegistration, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.stopped {
		return nil, errors.New("cannot add an event handler: the informer has stopped")
	}
	l := &listener{signal: make(signal), hub: i.store.hub, resource: i.store.kind.GroupResource().String(), handler: h}
	i.listeners = append(i.listeners, l)
	if i.start != nil {
		i.start(l)
	}
	return l, nil
}

// AddEventHandlerWithResyncPeriod implements [cache.SharedInformer].
func (i *hubInformer) AddEventHandlerWithResyncPeriod(h cache.ResourceEventHandler, _ time.Duration) (cache.ResourceEventHandlerRegistration, error) {
	return i.AddEventHandler(h)
}

// AddEventHandlerWithOptions implements [cache.SharedInformer].
func (i *hubInformer) AddEventHandlerWithOptions(h cache.ResourceEventHandler, _ cache.HandlerOptions) (cache.ResourceEventHandlerRegistration, error) {
	return i.AddEventHandler(h)
}

// RemoveEventHandler implements [cache.SharedInformer].
func (i *hubInformer) RemoveEventHandler(handle cache.ResourceEventHandlerRegistration) error {
	l, ok := handle.(*listener)
	if !ok {
		return errors.New("cannot remove an event handler: it was not added to this informer")
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.listeners = slices.DeleteFunc(i.listeners, func(other *listener) bool { return other == l })
	if l.stop != nil {
		l.stop()
	}
	return nil
}

// GetStore implements [cache.SharedInformer].
func (i *hubInformer) GetStore() cache.Store { return i.store }

// GetIndexer implements [cache.SharedIndexInformer].
func (i *hubInformer) GetIndexer() cache.Indexer { return i.store }

// AddIndexers implements [cache.SharedIndexInformer].
func (i *hubInformer) AddIndexers(added cache.Indexers) error { return i.store.AddIndexers(added) }

// LastSyncResourceVersion implements [cache.SharedInformer].
func (i *hubInformer) LastSyncResourceVersion() string { return i.store.LastStoreSyncResourceVersion() }

// SetWatchErrorHandler implements [cache.SharedInformer]. There is no watch that could fail.
func (*hubInformer) SetWatchErrorHandler(cache.WatchErrorHandler) error { return nil }

// SetWatchErrorHandlerWithContext implements [cache.SharedInformer].
func (*hubInformer) SetWatchErrorHandlerWithContext(cache.WatchErrorHandlerWithContext) error {
	return nil
}

// SetTransform implements [cache.SharedInformer].
func (*hubInformer) SetTransform(cache.TransformFunc) error {
	return errors.New("objects cannot be transformed: all readers of the hub share them")
}

// GetController implements [cache.SharedInformer].
func (i *hubInformer) GetController() cache.Controller { return passiveController{i} }

// passiveController reports the state of an informer. As in client-go, running it does nothing.
type passiveController struct{ *hubInformer }

// Run implements [cache.Controller].
func (passiveController) Run(<-chan struct{}) {}

// RunWithContext implements [cache.Controller].
func (passiveController) RunWithContext(context.Context) {}
