package ctrd

import (
	"context"
	"net/http"

	"github.com/containerd/containerd/v2/core/remotes/docker"

	"github.com/troupe-sh/troupe/internal/redirect"
)

// containerd reads the whole response of a registry's token server into memory, and a pod's author chooses the
// registry. Token requests share their client with downloads, so their context tells them apart.

type tokenRequestKey struct{}

// markTokenRequests makes limitTokenResponse apply to the token requests for hosts.
func markTokenRequests(hosts docker.RegistryHosts) docker.RegistryHosts {
	return func(name string) ([]docker.RegistryHost, error) {
		all, err := hosts(name)
		for i := range all {
			all[i].Authorizer = markingAuthorizer{all[i].Authorizer}
		}
		return all, err
	}
}

type markingAuthorizer struct{ docker.Authorizer }

// Authorize implements [docker.Authorizer].
func (a markingAuthorizer) Authorize(ctx context.Context, r *http.Request) error {
	ctx = redirect.AllowInsecure(ctx, false) // a download's exemption does not cover its token
	return a.Authorizer.Authorize(context.WithValue(ctx, tokenRequestKey{}, true), r)
}

func limitTokenResponse(r *http.Request, response *http.Response) {
	if r.Context().Value(tokenRequestKey{}) != nil {
		response.Body = http.MaxBytesReader(nil, response.Body, metadataMax)
	}
}
