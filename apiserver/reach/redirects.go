package reach

import (
	"k8s.io/apiserver/pkg/util/webhook"
	"k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/internal/redirect"
)

// GuardRedirects keeps the clients of webhooks from following a redirect to plain HTTP.
func GuardRedirects(next webhook.AuthenticationInfoResolver) webhook.AuthenticationInfoResolver {
	return &webhook.AuthenticationInfoResolverDelegator{
		ClientConfigForFunc: func(hostPort string) (*rest.Config, error) { return guarded(next.ClientConfigFor(hostPort)) },
		ClientConfigForServiceFunc: func(name, namespace string, port int) (*rest.Config, error) {
			return guarded(next.ClientConfigForService(name, namespace, port))
		},
	}
}

func guarded(c *rest.Config, err error) (*rest.Config, error) {
	if err != nil {
		return nil, err
	}
	c = rest.CopyConfig(c)
	c.Wrap(redirect.Guard)
	return c, nil
}
