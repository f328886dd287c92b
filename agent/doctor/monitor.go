package doctor

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/runtime/host"
)

// Blocked is the prefix of each problem that keeps all pods from starting (a blocker). It identifies such
// problems in the message of a Node's Ready condition.
const Blocked = "the host cannot run pods: "

// monitorInterval is how long the result of an inspection without blockers is reused.
const monitorInterval = 30 * time.Second

// Monitor runs the checks that a running agent reports on its Node.
type Monitor struct {
	Probe   Probe
	Subject Subject
	// NeedsRunc is set if containers run with the runc on this process's PATH. That is unknown
	// for a containerd that the agent has not started.
	NeedsRunc bool

	mu        sync.Mutex
	health    host.Health
	inspected time.Time
	vethWorks bool // the kernel has created a veth pair, which is not tried again
}

// Inspect returns the host's health. The caller must not modify the result.
func (m *Monitor) Inspect(ctx context.Context) host.Health {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.health.Blockers) == 0 && time.Since(m.inspected) < monitorInterval {
		return m.health
	}
	e := &examination{Probe: m.Probe, Subject: m.Subject}
	m.health, m.inspected = host.Health{}, time.Now()
	for _, f := range m.prerequisites(ctx, e) {
		if f.Status == Fail {
			m.health.Blockers = append(m.health.Blockers, Blocked+f.sentence())
		}
	}
	for _, w := range []struct {
		reason  string
		finding Finding
	}{
		{"AddressRangeConflict", addresses(ctx, e)},
		{"CNIPluginIgnored", ignoredPlugins(e)},
		{"IPv6Disabled", ipv6(ctx, e)},
		{"VolumeSizesNotEnforced", userNamespace(ctx, e)},
	} {
		if w.finding.Status != OK && !w.finding.unchecked() {
			m.health.Warnings = append(m.health.Warnings, host.Warning{Reason: w.reason, Message: w.finding.sentence()})
		}
	}
	return m.health
}

// prerequisites are the checks without which no pod starts. Overlay file systems are not among
// them, because containerd can copy layers instead.
func (m *Monitor) prerequisites(ctx context.Context, e *examination) []Finding {
	all := []Finding{cgroups(ctx, e)}
	if !m.vethWorks {
		f := namespaces(ctx, e)
		if f.Status == OK {
			f = vethPairs(ctx, e)
		}
		all = append(all, f)
		m.vethWorks = f.Status == OK
	}
	if m.NeedsRunc {
		if _, err := e.Program("runc"); errors.Is(err, ErrNotFound) {
			all = append(all, runc(ctx, e))
		}
	}
	return all
}

func (f Finding) sentence() string { return f.Found + "; to fix this, " + f.Remedy }
