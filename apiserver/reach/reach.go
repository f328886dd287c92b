// Package reach resolves the Services that the API server itself calls: webhooks and extension
// API servers.
package reach

import (
	"fmt"
	"net/url"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apiserver/pkg/util/proxy"
	corelisters "k8s.io/client-go/listers/core/v1"
	discoverylisters "k8s.io/client-go/listers/discovery/v1"

	"github.com/troupe-sh/troupe/cluster/informers"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Services resolves a Service from the local replica: to its cluster IP or, if it is headless, to an endpoint.
type Services struct {
	services corelisters.ServiceLister
	slices   discoverylisters.EndpointSliceLister
}

// New returns a resolver that reads from hub.
func New(hub *journal.Hub) Services {
	return Services{informers.ServiceLister(hub), informers.EndpointSliceLister(hub)}
}

// ResolveEndpoint implements Kubernetes' ServiceResolver interfaces.
func (s Services) ResolveEndpoint(namespace, name string, port int32) (*url.URL, error) {
	service, err := s.services.Services(namespace).Get(name)
	if err != nil {
		return nil, err
	}
	if service.Spec.ClusterIP != corev1.ClusterIPNone {
		return proxy.ResolveCluster(s.services, namespace, name, port)
	}
	slices, err := proxy.NewEndpointSliceListerGetter(s.slices)
	if err != nil {
		return nil, fmt.Errorf("endpoints of %s/%s: %w", namespace, name, err)
	}
	return proxy.ResolveEndpoint(s.services, slices, namespace, name, port)
}
