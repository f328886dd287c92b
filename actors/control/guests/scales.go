package guests

import (
	"context"
	"sync"

	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/discovery/cached/memory"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/restmapper"
	"k8s.io/client-go/scale"
)

// scales reach how many pods an object of any kind wants.
type scales struct {
	scale.ScalesGetter
	found  discovery.CachedDiscoveryInterface
	mapper *restmapper.DeferredDiscoveryRESTMapper
}

func newScales(h Host) (s scales, err error) {
	s.found = memory.NewMemCacheClient(h.Client.Discovery())
	s.mapper = restmapper.NewDeferredDiscoveryRESTMapper(s.found)
	s.ScalesGetter, err = scale.NewForConfig(h.Config, s.mapper, dynamic.LegacyAPIPathResolverFunc, scale.NewDiscoveryScaleKindResolver(s.found))
	return s, err
}

// beside runs a guest, and lets it learn of kinds that are defined after its start.
func (s scales) beside(run func(context.Context)) func(context.Context) {
	return func(ctx context.Context) {
		var both sync.WaitGroup
		both.Go(func() { wait.Until(s.mapper.Reset, rediscover, ctx.Done()) })
		run(ctx)
		both.Wait()
	}
}
