package local

import (
	"fmt"
	"log/slog"
	"net/netip"

	"k8s.io/apiserver/pkg/apis/audit"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/auditlog"
	"github.com/troupe-sh/troupe/apiserver/oidc"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// Settings are an agent's: those of its configuration, checked, and what follows
// from them.
type Settings struct {
	config.Config
	Restart bool   // by the keeper, when the agent ends without having been told to
	Recover bool   // the journal from a lost quorum, and nothing else
	Join    string // a token

	Given config.Values // the configuration before its defaults were resolved

	Restore   OfflineRestore // a snapshot, and nothing else
	CheckData bool           // verify the data directory, and nothing else
	CheckJoin bool           // compare Join with the data directory, and nothing else

	Pods     netip.Prefix
	Services api.ServiceRange
	Address  netip.Addr // where others reach this machine; invalid: that of the default route
	Level    slog.Level
	Again    func() (*Settings, error) // reads them once more

	AuditPolicy *audit.Policy // nil: there is no audit log
	OIDC        oidc.Config
}

// patience is the configured one in the words of those who wait.
func (s *Settings) patience() liveness.Patience {
	f := s.Failure
	return liveness.Patience{
		Silence: f.Silence.Duration, Unreachable: f.Unreachable.Duration, NotReady: f.NotReady.Duration, Hold: f.Hold.Duration, Lease: f.Lease.Duration,
	}
}

// audit is what the audit log goes by.
func (s *Settings) audit() auditlog.Config {
	a := s.Audit
	return auditlog.Config{
		Policy: s.AuditPolicy,
		File:   auditlog.File{Path: a.LogPath, MaxSize: a.MaxSize, MaxAge: a.MaxAge, MaxBackups: a.MaxBackups},
	}
}

// kept is how much the history keeps.
func (s *Settings) kept() history.Limits {
	return history.Limits{Age: s.HistoryAge.Duration, Bytes: int64(s.HistorySize) << 20}
}

// recordSettings lets "troupe up" compare its flags with the settings in force.
func (p *process) recordSettings() {
	if err := p.settings.Given.Write(p.settings.Dirs().RunningConfig()); err != nil {
		p.log.Warn("cannot record the settings, so \"troupe up\" will not notice changes of the configuration file", "error", err)
	}
}

// RefusedError says why no agent starts with its settings, however often it is tried.
type RefusedError struct{ error }

// Unchanged refuses what the journal of a data directory rests on to be another
// than the last time.
func (s *Settings) Unchanged() error {
	last, known, err := s.Dirs().Read()
	if err != nil || !known || last.ServiceCIDR == "" {
		return err
	}
	if was, is := last.ServiceCIDR, s.Services.String(); was != is {
		return RefusedError{fmt.Errorf("--service-cidr %s: the services of %s have addresses of %s; start with --service-cidr %s, or with another --data-dir", is, s.DataDir, was, was)}
	}
	return nil
}
