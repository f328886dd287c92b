package sdk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
)

// CacheOptions configures a [Cache].
type CacheOptions[T Object] struct {
	// LabelSelector and FieldSelector restrict the cached objects. An empty selector
	// matches all objects.
	LabelSelector, FieldSelector string
	// Indexes defines additional indexes by name. Each function returns the values under
	// which [Cache.ByIndex] finds an object. Namespaces and labels are always indexed.
	Indexes map[string]func(T) []string
}

// Change describes one change to a cached object. Old is the previous state, or the
// final state of a deleted object, and is nil for Added. New is the current state, and
// is nil for Deleted.
type Change[T Object] struct {
	Type     watch.EventType // Added, Modified, Deleted
	Old, New T
}

// Object returns the current state of the object, or its final state if it was deleted.
func (c Change[T]) Object() T {
	if c.Type == watch.Deleted {
		return c.Old
	}
	return c.New
}

// Cache is a local copy of the objects of one kind, like a client-go informer.
// [Cache.Run] keeps it up to date. Reads are served from memory and are safe for
// concurrent use. The returned objects are shared: call DeepCopy before you modify one.
//
// While the agent is unreachable, the cache keeps its last state. It resumes when the
// agent is back. If the missed changes have expired by then, the cache reads all
// objects again and reports the differences. Handlers receive the changes of each
// object once and in order, but they may miss an object that was both created and
// deleted during the outage.
type Cache[T Object] struct {
	source  resumableWatch[T]
	indexes map[string]func(T) []string
	synced  chan struct{}
	ended   chan struct{} // closed when Run returns

	// handlersMu is held while a change is applied and delivered, and while a handler is added.
	handlersMu sync.Mutex
	handlers   []func(Change[T])

	mu      sync.RWMutex
	started bool
	err     error
	version string
	objects map[types.NamespacedName]T
	indexed map[indexKey]map[types.NamespacedName]T
}

// indexKey identifies the objects with a namespace, a label or a value of a custom index. The prefixes
// below keep labels and custom indexes of the same name apart.
type indexKey struct{ index, value string }

const (
	namespaceIndex    = "namespace"
	labelIndexPrefix  = "label "
	customIndexPrefix = "index "
)

// NewCache returns an empty cache of objects. Call [Cache.Run] to fill it.
func NewCache[T Object](objects Objects[T], o CacheOptions[T]) *Cache[T] {
	return &Cache[T]{
		source:  resumableWatch[T]{objects: objects, options: metav1.ListOptions{LabelSelector: o.LabelSelector, FieldSelector: o.FieldSelector}},
		indexes: o.Indexes,
		synced:  make(chan struct{}),
		ended:   make(chan struct{}),
		objects: map[types.NamespacedName]T{},
		indexed: map[indexKey]map[types.NamespacedName]T{},
	}
}

// OnChange registers a handler for all future changes. It first calls handler with an
// Added change for each object that is already cached.
//
// Handlers are called sequentially. The cache is not updated while a handler runs, so a
// handler that reads the cache sees the state right after its change. A handler must
// not call OnChange.
func (c *Cache[T]) OnChange(handler func(Change[T])) {
	c.handlersMu.Lock()
	defer c.handlersMu.Unlock()
	for _, object := range c.List("", labels.Everything()) {
		handler(Change[T]{Type: watch.Added, New: object})
	}
	c.handlers = append(c.handlers, handler)
}

// Synced returns a channel that is closed when the cache has loaded the initial objects
// and passed them to all handlers.
func (c *Cache[T]) Synced() <-chan struct{} { return c.synced }

// WaitSynced blocks until the cache is synced. It returns an error if ctx ends or
// [Cache.Run] returns first.
func (c *Cache[T]) WaitSynced(ctx context.Context) error {
	select {
	case <-c.synced:
		return nil
	case <-c.ended:
		return fmt.Errorf("the %s cache has stopped: %w", c.source.objects.kind.Kind, c.Err())
	case <-ctx.Done():
		if err := c.Err(); err != nil {
			return fmt.Errorf("%w: %w", context.Cause(ctx), err)
		}
		return context.Cause(ctx)
	}
}

// Err returns the error that currently prevents updates of the cache, or nil if the
// cache is receiving changes.
func (c *Cache[T]) Err() error {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.err
}

// Version returns the resource version up to which the cache has seen all changes. It
// is empty until the cache is synced.
func (c *Cache[T]) Version() string {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.version
}

// Run keeps the cache up to date. It blocks until ctx ends and then returns the
// context's cause, or until the client is closed or the agent rejects the watch with a
// permanent error. Run can be called only once.
func (c *Cache[T]) Run(ctx context.Context) (err error) {
	c.mu.Lock()
	again := c.started
	c.started = true
	c.mu.Unlock()
	if again {
		return fmt.Errorf("the %s cache has already been run: create a new cache", c.source.objects.kind.Kind)
	}
	defer func() {
		c.setErr(err)
		close(c.ended)
	}()
	ctx, cancel := c.source.objects.client.conn.untilClosed(ctx)
	defer cancel()
	for {
		err := c.watchOnce(ctx)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, ErrGone):
			c.source.version = "" // relist, and compare with the cached objects
		case !isTransient(err):
			return err
		}
		c.setErr(err)
		if err := c.source.backOff(ctx); err != nil {
			return err
		}
	}
}

// setErr records why the cache is not being updated, or nil if it is.
func (c *Cache[T]) setErr(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.err = err
}

// watchOnce opens one watch and applies its events until it ends.
func (c *Cache[T]) watchOnce(ctx context.Context) error {
	s, err := c.source.open(ctx)
	if err != nil {
		return err
	}
	defer s.close()
	var listed map[types.NamespacedName]bool // the initial objects so far; nil after the last one
	if c.source.version == "" {
		listed = map[types.NamespacedName]bool{}
	} else {
		c.setErr(nil)
	}
	for {
		e, err := s.next()
		if err != nil {
			return err
		}
		key := keyOf(e.Object)
		switch {
		case listed != nil && isInitialEventsEnd(e):
			c.removeUnlisted(listed)
			listed = nil
		case e.Type == watch.Deleted:
			c.remove(key, e.Object)
		case e.Type != watch.Bookmark:
			c.put(key, e.Object)
			if listed != nil {
				listed[key] = true
			}
		}
		c.source.advance(e)
		if listed == nil {
			c.advanceTo(c.source.version)
		}
	}
}

// advanceTo records that all changes up to version are applied. The first call marks the cache synced.
func (c *Cache[T]) advanceTo(version string) {
	c.mu.Lock()
	first := c.version == ""
	c.version, c.err = version, nil
	c.mu.Unlock()
	if first {
		close(c.synced)
	}
}

// removeUnlisted removes the cached objects that are not in listed.
func (c *Cache[T]) removeUnlisted(listed map[types.NamespacedName]bool) {
	for _, object := range c.List("", labels.Everything()) {
		if key := keyOf(object); !listed[key] {
			c.remove(key, object)
		}
	}
}

func keyOf[T Object](o T) types.NamespacedName {
	return types.NamespacedName{Namespace: o.GetNamespace(), Name: o.GetName()}
}

// put adds or updates an object. It does nothing if the same version is already cached.
func (c *Cache[T]) put(key types.NamespacedName, object T) {
	old, ok := c.Get(key.Namespace, key.Name)
	switch {
	case !ok:
		c.applyChange(Change[T]{Type: watch.Added, New: object}, key)
	case old.GetUID() != object.GetUID(): // re-created with the same name
		c.applyChange(Change[T]{Type: watch.Deleted, Old: old}, key)
		c.applyChange(Change[T]{Type: watch.Added, New: object}, key)
	case old.GetResourceVersion() != object.GetResourceVersion():
		c.applyChange(Change[T]{Type: watch.Modified, Old: old, New: object}, key)
	}
}

// remove deletes an object from the cache. last is its final state.
func (c *Cache[T]) remove(key types.NamespacedName, last T) {
	if _, ok := c.Get(key.Namespace, key.Name); ok {
		c.applyChange(Change[T]{Type: watch.Deleted, Old: last}, key)
	}
}

// applyChange updates the objects and indexes, and then calls the handlers.
func (c *Cache[T]) applyChange(change Change[T], key types.NamespacedName) {
	c.handlersMu.Lock()
	defer c.handlersMu.Unlock()
	c.mu.Lock()
	if old, ok := c.objects[key]; ok {
		for _, s := range c.indexKeys(old) {
			delete(c.indexed[s], key)
			if len(c.indexed[s]) == 0 {
				delete(c.indexed, s)
			}
		}
		delete(c.objects, key)
	}
	if change.Type != watch.Deleted {
		c.objects[key] = change.New
		for _, s := range c.indexKeys(change.New) {
			if c.indexed[s] == nil {
				c.indexed[s] = map[types.NamespacedName]T{}
			}
			c.indexed[s][key] = change.New
		}
	}
	c.mu.Unlock()
	for _, handler := range c.handlers {
		handler(change)
	}
}

// indexKeys returns the keys under which an object is indexed.
func (c *Cache[T]) indexKeys(object T) []indexKey {
	keys := []indexKey{{namespaceIndex, object.GetNamespace()}}
	for k, v := range object.GetLabels() {
		keys = append(keys, indexKey{labelIndexPrefix + k, v})
	}
	for name, values := range c.indexes {
		for _, v := range values(object) {
			keys = append(keys, indexKey{customIndexPrefix + name, v})
		}
	}
	return keys
}

// Get returns a cached object and reports whether it exists. Use an empty namespace for
// cluster-scoped kinds.
func (c *Cache[T]) Get(namespace, name string) (object T, ok bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	object, ok = c.objects[types.NamespacedName{Namespace: namespace, Name: name}]
	return object, ok
}

// List returns the cached objects in namespace that match selector, sorted by namespace
// and name. An empty namespace selects all namespaces. Create the selector with
// [labels.Everything] or [labels.Parse]. The lookup uses the index of the namespace or
// of a label that the selector requires to have one value, whichever holds fewer
// objects.
func (c *Cache[T]) List(namespace string, selector labels.Selector) []T {
	c.mu.RLock()
	defer c.mu.RUnlock()
	candidates := c.objects
	narrow := func(s indexKey) {
		if in := c.indexed[s]; len(in) < len(candidates) {
			candidates = in
		}
	}
	if namespace != "" {
		narrow(indexKey{namespaceIndex, namespace})
	}
	requirements, _ := selector.Requirements()
	for _, r := range requirements {
		switch r.Operator() {
		case selection.Equals, selection.DoubleEquals, selection.In:
			if len(r.Values()) == 1 {
				narrow(indexKey{labelIndexPrefix + r.Key(), r.Values().UnsortedList()[0]})
			}
		}
	}
	var found []T
	for _, object := range candidates {
		if (namespace == "" || object.GetNamespace() == namespace) && selector.Matches(labels.Set(object.GetLabels())) {
			found = append(found, object)
		}
	}
	sortByName(found)
	return found
}

// ByIndex returns the cached objects that have value in the named index, sorted by
// namespace and name. Indexes are defined in [CacheOptions].
func (c *Cache[T]) ByIndex(index, value string) []T {
	c.mu.RLock()
	defer c.mu.RUnlock()
	found := slices.Collect(maps.Values(c.indexed[indexKey{customIndexPrefix + index, value}]))
	sortByName(found)
	return found
}

func sortByName[T Object](objects []T) {
	slices.SortFunc(objects, func(a, b T) int {
		return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetName(), b.GetName()))
	})
}
