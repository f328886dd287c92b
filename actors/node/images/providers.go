package images

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/runtime/container"
)

// Providers are the node's credential provider plugins. runtime/credentialprovider implements it.
type Providers interface {
	// Matching returns the names of the providers for an image. It does not block.
	Matching(image string) []string
	// Credentials runs a provider's plugin, unless its last response is still valid.
	Credentials(ctx context.Context, provider, image string) ([]container.Auth, error)
}

// withProviders appends a placeholder for each provider that matches image. A placeholder has the
// fingerprint of the provider's credentials, so no plugin runs for an image that is present.
func withProviders(auths []container.Auth, providers Providers, image string) []container.Auth {
	if providers == nil {
		return auths
	}
	for _, name := range providers.Matching(image) {
		auths = slices.DeleteFunc(auths, func(a container.Auth) bool { return a == container.Auth{} }) // drop the anonymous credential
		auths = append(auths, container.Auth{Provider: name})
	}
	return auths
}

func isPlaceholder(a container.Auth) bool { return a.Provider != "" }

// resolveCredentials replaces the placeholders in auths. As with kubelet, a provider's failure
// does not prevent a pull with the other credentials, or an anonymous pull.
func resolveCredentials(ctx context.Context, providers Providers, name string, auths []container.Auth) (resolved []container.Auth, failures error) {
	for _, a := range auths {
		if !isPlaceholder(a) {
			resolved = append(resolved, a)
			continue
		}
		found, err := providers.Credentials(ctx, a.Provider, name)
		resolved = append(resolved, found...)
		failures = joinErrors(failures, err)
	}
	if len(resolved) == 0 {
		resolved = []container.Auth{{}} // one anonymous attempt
	}
	return resolved, failures
}

// joinErrors is [errors.Join] on one line, for an Event.
func joinErrors(first, second error) error {
	switch {
	case first == nil:
		return second
	case second == nil:
		return first
	}
	return fmt.Errorf("%w; %w", first, second)
}

// resolveAndQueue queues a pull once it has its credentials. It holds no slot until then, so that a plugin
// that hangs does not delay the pulls of other images.
func (i *images) resolveAndQueue(ctx actor.Context, p *pull) {
	providers, name, auths := i.config.Providers, p.name, p.auths
	resolve := func(c context.Context) ([]container.Auth, error) {
		return resolveCredentials(c, providers, name, auths)
	}
	p.resolving = true
	p.cancel = step.Call(ctx, i.work, "run credential providers", step.ReportAfter(5*time.Minute).OnPod(p.podUID), resolve, func(ctx actor.Context, resolved []container.Auth, err error) {
		p.resolving = false
		p.auths = resolved
		p.providerErr = catalog.ProviderFailed.Wrap(err)
		i.queue = append(i.queue, p)
		i.startPulls(ctx)
	})
}
