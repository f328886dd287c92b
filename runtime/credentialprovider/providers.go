package credentialprovider

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	configv1 "k8s.io/kubelet/config/v1"
	"k8s.io/kubernetes/pkg/credentialprovider"
	"k8s.io/kubernetes/pkg/util/parsers"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Providers are the plugins of one configuration.
type Providers struct {
	Timeout time.Duration // for one run of a plugin

	plugins []*plugin
	log     *slog.Logger
}

// plugin is one provider. It handles one request at a time, so that the next can use the cache.
type plugin struct {
	config   configv1.CredentialProvider
	binDir   string
	timeouts atomic.Int64 // how often it has hung

	lock   chan struct{} // a mutex that can be awaited with a context; guards the fields below
	helper *process      // nil while none is running
	issued []string      // the most recent passwords, which its errors must not contain
}

// Matching returns the names of the providers whose matchImages cover image. It does no I/O.
func (all *Providers) Matching(image string) (names []string) {
	repository, _, _, err := parsers.ParseImageName(image)
	if err != nil {
		return nil // the runtime reports the invalid name
	}
	for _, p := range all.plugins {
		if slices.ContainsFunc(p.config.MatchImages, func(pattern string) bool {
			matches, _ := credentialprovider.URLsMatchStr(pattern, repository) // the patterns were validated
			return matches
		}) {
			names = append(names, p.config.Name)
		}
	}
	return names
}

// Credentials returns what the named provider has for image, the most specific first. The error
// is meant for the pod's events, so it is short and has no secrets.
func (all *Providers) Credentials(ctx context.Context, name, image string) ([]container.Auth, error) {
	repository, _, _, err := parsers.ParseImageName(image)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(all.plugins, func(p *plugin) bool { return p.config.Name == name })
	if i < 0 {
		return nil, fmt.Errorf("credential provider %s is not configured", name)
	}
	auths, err := all.plugins[i].lookUp(ctx, repository, all.Timeout)
	if err != nil {
		if ctx.Err() == nil {
			all.log.Warn("image credential provider failed", "provider", name, "image", image, "error", err)
		}
		return nil, fmt.Errorf("credential provider %s %w", name, err)
	}
	return auths, nil
}

// Close stops the helper processes. It waits for the requests that are running.
func (all *Providers) Close() {
	for _, p := range all.plugins {
		p.lock <- struct{}{}
		p.stopHelper()
		<-p.lock
	}
}

// lookUp requests credentials from the plugin's helper process, which it starts if needed. Its errors complete
// the sentence "credential provider NAME ...".
func (p *plugin) lookUp(ctx context.Context, repository string, timeout time.Duration) (auths []container.Auth, err error) {
	errTimeout := fmt.Errorf("did not finish within %s", timeout)
	timeoutsBefore := p.timeouts.Load()
	select {
	case p.lock <- struct{}{}:
		defer func() { <-p.lock }()
	case <-ctx.Done():
		return nil, fmt.Errorf("was canceled: %w", ctx.Err())
	}
	if p.timeouts.Load() != timeoutsBefore { // the plugin timed out while this request was waiting
		return nil, errTimeout // otherwise each waiting request would add a timeout of its own
	}
	if p.helper == nil || p.helper.hasExited() {
		p.stopHelper()
		if p.helper, err = startHelper(Setup{Provider: p.config, BinDir: p.binDir}); err != nil {
			return nil, fmt.Errorf("could not be started: %w", err)
		}
	}
	callCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	response, err := p.helper.call(callCtx, repository)
	if err != nil || response.Fatal {
		p.stopHelper()
	}
	switch {
	case err != nil && ctx.Err() != nil:
		return nil, fmt.Errorf("was canceled: %w", ctx.Err())
	case err != nil && callCtx.Err() != nil:
		p.timeouts.Add(1)
		return nil, errTimeout
	case err != nil:
		return nil, fmt.Errorf("lost its helper process: %w", err)
	case response.Error != "":
		return nil, sanitizeError(response.Error, p.secrets())
	case len(response.Auths) == 0:
		return nil, fmt.Errorf("returned no credentials for %s", repository)
	}
	for _, a := range response.Auths {
		a.Provider = p.config.Name
		auths = append(auths, a)
		p.rememberPassword(a.Password)
	}
	return auths, nil
}

func (p *plugin) stopHelper() {
	if p.helper != nil {
		p.helper.stop()
		p.helper = nil
	}
}

func (p *plugin) rememberPassword(password string) {
	const keep = 16
	if !slices.Contains(p.issued, password) {
		excess := max(0, len(p.issued)+1-keep)
		p.issued = append(p.issued[excess:], password) // drops the oldest
	}
}

// secrets returns the values that the plugin was given or has returned.
func (p *plugin) secrets() []string {
	all := slices.Concat(p.issued, p.config.Args)
	for _, e := range p.config.Env {
		all = append(all, e.Value)
	}
	return all
}
