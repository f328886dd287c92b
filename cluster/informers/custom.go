package informers

import (
	"context"
	"sync"

	"k8s.io/client-go/informers"

	"github.com/troupe-sh/troupe/api"
)

// customs run the informers of custom resources. client-go's factory has one informer
// for each Go type, and they all have the same: so each has a factory of its own.
type customs struct {
	mu  sync.Mutex
	all map[string]informers.SharedInformerFactory // by resource
}

func (c *customs) of(kind *api.Kind) informers.SharedInformerFactory {
	c.mu.Lock()
	defer c.mu.Unlock()
	resource := kind.GroupResource().String()
	if c.all == nil {
		c.all = map[string]informers.SharedInformerFactory{}
	}
	if c.all[resource] == nil {
		c.all[resource] = informers.NewSharedInformerFactory(nil, 0)
	}
	return c.all[resource]
}

func (f *factory) each(do func(informers.SharedInformerFactory)) {
	do(f.SharedInformerFactory)
	f.customs.mu.Lock()
	defer f.customs.mu.Unlock()
	for _, one := range f.customs.all {
		do(one)
	}
}

// Start implements [informers.SharedInformerFactory].
func (f *factory) Start(stop <-chan struct{}) {
	f.each(func(one informers.SharedInformerFactory) { one.Start(stop) })
}

// StartWithContext implements [informers.SharedInformerFactory].
func (f *factory) StartWithContext(ctx context.Context) {
	f.each(func(one informers.SharedInformerFactory) { one.StartWithContext(ctx) })
}

// Shutdown implements [informers.SharedInformerFactory].
func (f *factory) Shutdown() { f.each(informers.SharedInformerFactory.Shutdown) }
