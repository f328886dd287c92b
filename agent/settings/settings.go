// Package settings holds an agent's validated configuration, and what is derived from it.
package settings

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/net/http/httpproxy"
	"k8s.io/apiserver/pkg/apis/audit"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/apiserver/auditlog"
	"github.com/troupe-sh/troupe/apiserver/oidc"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// Settings are the configuration with the agent's own flags and the parsed values.
type Settings struct {
	config.Config
	Restart bool   // the keeper restarts the agent after an unexpected exit
	Join    string // a join token

	// Each of these runs an offline command instead of the agent.
	Recover      bool
	RenewCA      bool
	Restore      OfflineRestore
	CheckData    bool
	CheckJoin    bool
	CheckUpgrade bool

	Given       config.Values // the configuration before its defaults were resolved
	Pods        netip.Prefix
	Services    api.ServiceRange
	Network     clusternet.Options // in force; see [Settings.SetNetwork]
	Address     netip.Addr         // of --advertise; invalid if that is not set
	Address6    netip.Addr         // the IPv6 address of --advertise; invalid if it has none
	Level       slog.Level
	AuditPolicy *audit.Policy // nil: there is no audit log
	OIDC        oidc.Config

	Registration Registration

	Again func() (*Settings, error) // reads the flags and the file again
}

// OfflineRestore asks for the journal to be replaced by a snapshot while no agent runs.
type OfflineRestore struct {
	File            string // of the snapshot; empty: no restore
	SealKey         string // file with the keys of the node that saved it, if that is another node
	ForceNewCluster bool   // allows it, or a recovery, although the cluster has other servers
}

// Timeouts returns the timeouts of failure detection.
func (s *Settings) Timeouts() liveness.Patience {
	f := s.Failure
	return liveness.Patience{
		Silence: f.Silence.Duration, Unreachable: f.Unreachable.Duration, NotReady: f.NotReady.Duration, Hold: f.Hold.Duration, Lease: f.Lease.Duration,
	}
}

// AuditConfig returns the configuration of the audit log.
func (s *Settings) AuditConfig() auditlog.Config {
	a := s.Audit
	return auditlog.Config{
		Policy: s.AuditPolicy,
		File:   auditlog.File{Path: a.LogPath, MaxSize: a.MaxSize, MaxAge: a.MaxAge, MaxBackups: a.MaxBackups},
	}
}

// HistoryLimits returns the retention of the change history.
func (s *Settings) HistoryLimits() history.Limits {
	return history.Limits{Age: s.HistoryAge.Duration, Bytes: int64(s.HistorySize) << 20}
}

// Record lets "troupe up" compare its flags with the settings in force.
func (s *Settings) Record(log *slog.Logger) {
	if err := s.Given.Write(s.Dirs().RunningConfig()); err != nil {
		log.Warn("cannot record the settings, so \"troupe up\" will not notice changes of the configuration file", "error", err)
	}
}

// Unchanged refuses a Service range other than that of the stored Services.
func (s *Settings) Unchanged() error {
	last, known, err := s.Dirs().Read()
	if err != nil || !known || last.ServiceCIDR == "" {
		return err
	}
	if stored, requested := last.ServiceCIDR, s.Services.String(); stored != requested {
		return lifecycle.RefusedError{Err: fmt.Errorf("--service-cidr %s: the services of %s have addresses of %s; start with --service-cidr %s, or with another --data-dir", requested, s.DataDir, stored, stored)}
	}
	return nil
}

// BypassProxy adds the cluster's pods and Services to NO_PROXY, so that webhooks, extension API
// servers and backup repositories in the cluster are reached directly. It must run before the
// first request that honours the variable, because net/http reads it once.
func (s *Settings) BypassProxy() error {
	env := httpproxy.FromEnvironment()
	if env.HTTPProxy == "" && env.HTTPSProxy == "" {
		return nil
	}
	hosts := strings.FieldsFunc(env.NoProxy, func(r rune) bool { return r == ',' })
	direct := []string{".svc", "." + s.ClusterDomain, s.Pods.String(), s.Services.Prefix.String()}
	if s.Network.DualStack() {
		direct = append(direct, s.Network.Pods6.String(), s.Network.Services6.String())
	}
	for _, host := range direct {
		if !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	value := strings.Join(hosts, ",")
	return errors.Join(os.Setenv("NO_PROXY", value), os.Setenv("no_proxy", value))
}

// Program returns the path of one of Troupe's programs, which are installed next to the agent.
func Program(name string) (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	path := filepath.Join(filepath.Dir(self), name)
	if _, err := os.Stat(path); err != nil {
		return "", fmt.Errorf("%s must be in the same directory as trouped: %w", name, err)
	}
	return path, nil
}
