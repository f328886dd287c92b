package local

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/troupe-sh/troupe/actors/node/images"
	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/runtime/host"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// reloads takes over what changed in the configuration, at each hangup until
// ctx ends.
func (p *process) reloads(ctx context.Context, hangups <-chan os.Signal) {
	go func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-hangups:
				p.reload()
			}
		}
	}()
}

// reload is all or nothing: of a configuration that is wrong nothing is taken
// over. The machine's own resolvers are read in any case, and what they have said
// is forgotten.
func (p *process) reload() {
	if dns, err := host.DNS(); err != nil {
		p.log.Error("resolvers not reloaded", "error", err)
	} else {
		p.dns.Store(&dns)
		p.names.Forget()
		p.log.Info("resolvers reloaded", "servers", strings.Join(dns.Servers, " "))
	}
	next, err := p.settings.Again()
	var problems config.Problems
	switch {
	case errors.As(err, &problems):
		for _, problem := range problems {
			p.log.Error("configuration not reloaded", "error", problem.String())
		}
		return
	case err != nil:
		p.log.Error("configuration not reloaded", "error", err)
		return
	}
	// Read again also where the file has kept its name.
	keys, err := readKeys(next.RegistryAuth)
	if err == nil {
		err = p.audit.Set(next.audit())
	}
	if err == nil {
		err = p.api.SetOIDC(next.OIDC)
	}
	if err != nil {
		p.log.Error("configuration not reloaded", "error", err)
		return
	}
	p.keys.Store(keys)
	p.names.Customize(next.DNS.Parse())
	taken, left := config.Changed(&p.settings.Config, &next.Config)
	for _, key := range left {
		p.log.Warn("needs restart", "key", key)
	}
	p.settings.LogLevel, p.settings.Level, p.settings.Limits, p.settings.ImageGC = next.LogLevel, next.Level, next.Limits, next.ImageGC
	p.settings.RegistryAuth, p.settings.Audit, p.settings.PublicMetrics = next.RegistryAuth, next.Audit, next.PublicMetrics
	p.settings.DNS = next.DNS
	p.settings.Authentication, p.settings.OIDC = next.Authentication, next.OIDC
	p.settings.HistoryAge, p.settings.HistorySize = next.HistoryAge, next.HistorySize
	if p.history != nil {
		p.history.Limit(p.settings.kept())
	}
	for _, key := range taken {
		p.settings.Given[key] = next.Given[key]
	}
	p.recordSettings()
	p.setGC()
	p.apply()
	p.log.Info("configuration reloaded", "changed", strings.Join(taken, " "))
}

// apply puts into force what can be reloaded.
func (p *process) apply() {
	p.level.Set(p.settings.Level)
	p.api.Limit(p.settings.Limits.Reads, p.settings.Limits.Writes)
	p.api.LimitWatches(p.settings.Limits.Watches)
	p.api.PublicMetrics(p.settings.PublicMetrics)
}

// readKeys reads what the machine shows registries; nil: nothing.
func readKeys(file string) (*pod.Keyring, error) {
	if file == "" {
		return nil, nil
	}
	b, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("registryAuth: %w", err)
	}
	keys, err := pod.ParseKeyring(b)
	if err != nil {
		return nil, fmt.Errorf("registryAuth: %s: %w", file, err)
	}
	return keys, nil
}

// setGC is what the next look at the images goes by.
func (p *process) setGC() {
	c := p.settings.ImageGC
	p.gc.Store(&images.GC{High: c.HighPercent, Low: c.LowPercent, MinAge: c.MinAge.Duration})
}
