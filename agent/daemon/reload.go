package daemon

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/nodehost"
	"github.com/troupe-sh/troupe/agent/serving"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/cluster/history"
)

func reloadService(hangups <-chan os.Signal, reload func()) lifecycle.Service {
	return lifecycle.Service{Name: "reload", Purpose: "reloads the configuration on SIGHUP", Run: func(ctx context.Context) error {
		for {
			select {
			case <-ctx.Done():
				return nil
			case <-hangups:
				reload()
			}
		}
	}}
}

// reloader has the parts whose settings can change at run time.
type reloader struct {
	settings *settings.Settings
	level    *slog.LevelVar
	api      *serving.Server
	node     *nodehost.Node
	history  *history.Store // can be nil
	log      *slog.Logger
}

// run reloads the host's resolvers, and the configuration if it is valid.
func (r reloader) run() {
	r.node.ReloadResolvers()
	next, err := r.settings.Again() // reads the settings again
	var problems config.Problems
	switch {
	case errors.As(err, &problems):
		for _, problem := range problems {
			r.log.Error("configuration not reloaded", "error", problem.String())
		}
		return
	case err != nil:
		r.log.Error("configuration not reloaded", "error", err)
		return
	}
	// The file of registry credentials may have changed even if its name has not.
	keys, err := nodehost.ReadRegistryAuth(next.RegistryAuth)
	if err == nil {
		err = r.api.Reload(next)
	}
	if err != nil {
		r.log.Error("configuration not reloaded", "error", err)
		return
	}
	r.node.Reload(next, keys)
	r.level.Set(next.Level)
	reloaded, needRestart := config.Changed(&r.settings.Config, &next.Config)
	for _, key := range needRestart {
		r.log.Warn("needs restart", "key", key)
	}
	// Copy only the reloadable settings, so that r.settings keeps describing what is in force.
	r.settings.LogLevel, r.settings.Level = next.LogLevel, next.Level
	r.settings.Limits = next.Limits
	r.settings.ImageGC = next.ImageGC
	r.settings.RegistryAuth = next.RegistryAuth
	r.settings.Audit = next.Audit
	r.settings.PublicMetrics = next.PublicMetrics
	r.settings.DNS = next.DNS
	r.settings.Authentication, r.settings.OIDC = next.Authentication, next.OIDC
	r.settings.HistoryAge, r.settings.HistorySize = next.HistoryAge, next.HistorySize
	if r.history != nil {
		r.history.Limit(r.settings.HistoryLimits())
	}
	for _, key := range reloaded {
		r.settings.Given[key] = next.Given[key]
	}
	r.settings.Record(r.log)
	r.log.Info("configuration reloaded", "changed", strings.Join(reloaded, " "))
}
