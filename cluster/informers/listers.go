package informers

import (
	"errors"
	"fmt"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	corelisters "k8s.io/client-go/listers/core/v1"
	discoverylisters "k8s.io/client-go/listers/discovery/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Listers returns a factory for code that needs only listers. They read hub on each call, so they never lag
// behind it and need no goroutine or cache. Event handlers are not supported.
func Listers(hub *journal.Hub) informers.SharedInformerFactory {
	return &factory{SharedInformerFactory: informers.NewSharedInformerFactory(nil, 0), hub: hub, newReader: func(k *api.Kind) cache.SharedIndexInformer {
		return &reader{indexer: indexer{hub: hub, kind: k}}
	}}
}

// ServiceLister returns the Service lister of [Listers]. A package that uses the factory itself compiles
// client-go's generic informers for every kind.
func ServiceLister(hub *journal.Hub) corelisters.ServiceLister {
	return Listers(hub).Core().V1().Services().Lister()
}

// EndpointSliceLister is [ServiceLister] for EndpointSlices.
func EndpointSliceLister(hub *journal.Hub) discoverylisters.EndpointSliceLister {
	return Listers(hub).Discovery().V1().EndpointSlices().Lister()
}

// reader implements the informer methods that listers use.
type reader struct {
	cache.SharedIndexInformer // nil: the other methods must not be called
	indexer                   indexer
}

// GetIndexer implements [cache.SharedIndexInformer].
func (r *reader) GetIndexer() cache.Indexer { return r.indexer }

// GetStore implements [cache.SharedInformer].
func (r *reader) GetStore() cache.Store { return r.indexer }

// HasSynced implements [cache.SharedInformer].
func (r *reader) HasSynced() bool { return true }

// AddEventHandler implements [cache.SharedInformer].
func (r *reader) AddEventHandler(cache.ResourceEventHandler) (cache.ResourceEventHandlerRegistration, error) {
	return nil, fmt.Errorf("%s can be listed but do not support event handlers", r.indexer.kind.Resource)
}

// indexer implements the read methods of [cache.Indexer] that listers use.
type indexer struct {
	cache.Indexer // nil: the other methods must not be called
	hub           *journal.Hub
	kind          *api.Kind
}

func (x indexer) list(namespace string) ([]any, error) {
	records := x.hub.List(x.kind.GroupResource().String(), namespace)
	all := make([]any, len(records))
	for i, r := range records {
		o, err := r.Object()
		if err != nil {
			return nil, err
		}
		all[i] = o
	}
	return all, nil
}

// List implements [cache.Store].
func (x indexer) List() []any {
	all, err := x.list(metav1.NamespaceAll)
	if err != nil {
		panic(err) // every stored object was decodable when it was written
	}
	return all
}

// ListKeys implements [cache.Store].
func (x indexer) ListKeys() (keys []string) {
	for _, r := range x.hub.List(x.kind.GroupResource().String(), metav1.NamespaceAll) {
		keys = append(keys, storeKey(r.Key))
	}
	return keys
}

// Get implements [cache.Store].
func (x indexer) Get(object any) (any, bool, error) {
	key, err := cache.DeletionHandlingMetaNamespaceKeyFunc(object)
	if err != nil {
		return nil, false, err
	}
	return x.GetByKey(key)
}

// GetByKey implements [cache.Store].
func (x indexer) GetByKey(key string) (any, bool, error) {
	namespace, name, err := cache.SplitMetaNamespaceKey(key)
	if err != nil {
		return nil, false, err
	}
	r, ok := x.hub.Get(x.kind.Key(namespace, name))
	if !ok {
		return nil, false, nil
	}
	o, err := r.Object()
	return o, err == nil, err
}

// Index implements [cache.Indexer], for the namespace index only.
func (x indexer) Index(name string, like any) ([]any, error) {
	if name != cache.NamespaceIndex {
		return nil, errors.New("unknown index " + name)
	}
	m, err := meta.Accessor(like)
	if err != nil {
		return nil, err
	}
	return x.list(m.GetNamespace())
}

// GetIndexers implements [cache.Indexer].
func (x indexer) GetIndexers() cache.Indexers {
	return cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc}
}
