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

// scales is a client for the scale subresource of any kind.
type scales struct {
	scale.ScalesGetter
	discovery discovery.CachedDiscoveryInterface
	mapper    *restmapper.DeferredDiscoveryRESTMapper
}

func newScales(h Host) (s scales, err error) {
	s.discovery = memory.NewMemCacheClient(h.Client.Discovery())
	s.mapper = restmapper.NewDeferredDiscoveryRESTMapper(s.discovery)
	s.ScalesGetter, err = scale.NewForConfig(h.Config, s.mapper, dynamic.LegacyAPIPathResolverFunc, scale.NewDiscoveryScaleKindResolver(s.discovery))
	return s, err
}

// withRediscovery wraps run to refresh discovery periodically, so that the guest sees CRDs created after its
// start.
func (s scales) withRediscovery(run func(context.Context)) func(context.Context) {
	return func(ctx context.Context) {
		var wg sync.WaitGroup
		wg.Go(func() { wait.Until(s.mapper.Reset, discoveryPeriod, ctx.Done()) })
		run(ctx)
		wg.Wait()
	}
}
