package informers

import (
	"context"
	"sync"

	"k8s.io/client-go/informers"

	"github.com/troupe-sh/troupe/api"
)

// customFactories has one factory for each custom resource. client-go's factory keeps one informer per Go
// type, and all custom resources share a type.
type customFactories struct {
	mu  sync.Mutex
	all map[string]informers.SharedInformerFactory // by resource
}

func (c *customFactories) factoryFor(kind *api.Kind) informers.SharedInformerFactory {
	c.mu.Lock()
	defer c.mu.Unlock()
	resource := kind.GroupResource().String()
	if c.all == nil {
		c.all = map[string]informers.SharedInformerFactory{}
	}
	if c.all[resource] == nil {
		c.all[resource] = informers.NewSharedInformerFactory(nil, 0) // no client, no resync
	}
	return c.all[resource]
}

func (f *factory) forEachFactory(do func(informers.SharedInformerFactory)) {
	do(f.SharedInformerFactory)
	f.customs.mu.Lock()
	defer f.customs.mu.Unlock()
	for _, one := range f.customs.all {
		do(one)
	}
}

// Start implements [informers.SharedInformerFactory].
func (f *factory) Start(stop <-chan struct{}) {
	f.forEachFactory(func(one informers.SharedInformerFactory) { one.Start(stop) })
}

// StartWithContext implements [informers.SharedInformerFactory].
func (f *factory) StartWithContext(ctx context.Context) {
	f.forEachFactory(func(one informers.SharedInformerFactory) { one.StartWithContext(ctx) })
}

// Shutdown implements [informers.SharedInformerFactory].
func (f *factory) Shutdown() { f.forEachFactory(informers.SharedInformerFactory.Shutdown) }
