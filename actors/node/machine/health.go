package machine

import (
	"log/slog"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/runtime/host"
)

// repeatInterval is the time between the Events of a lasting warning.
const repeatInterval = 5 * time.Minute

// recordHealth stores the result of a host inspection. A new problem is logged, and a new warning is also queued
// for an Event.
func (m *machine) recordHealth(h host.Health) {
	for _, b := range h.Blockers {
		if !slices.Contains(m.state.health.Blockers, b) {
			m.config.Log.Error("the node is not Ready", slog.String("cause", b))
		}
	}
	repeatDue := m.work.Now().Sub(m.warningsRepeatedAt) >= repeatInterval
	if repeatDue {
		m.warningsRepeatedAt = m.work.Now()
	}
	for _, w := range h.Warnings {
		if !slices.Contains(m.state.health.Warnings, w) {
			m.config.Log.Warn("found a problem on the host", slog.String("reason", w.Reason), slog.String("problem", w.Message))
			m.state.warn(w)
		} else if w.Repeat && repeatDue {
			m.state.warn(w)
		}
	}
	m.state.health = h
}

// warn queues w for an Event, unless it is queued already.
func (s *state) warn(w host.Warning) {
	if !slices.Contains(s.warnings, w) {
		s.warnings = append(s.warnings, w)
	}
}

// reportWarnings writes an Event for each queued warning. They get a commit of their own, because
// the leader rejects a worker's whole commit if its update of the Node conflicts. They stay queued
// until the commit is accepted.
func (m *machine) reportWarnings(ctx actor.Context, now time.Time) {
	var events []command.Change
	for _, w := range m.state.warnings {
		events = append(events, m.event(corev1.EventTypeWarning, w.Reason, w.Message, now))
	}
	m.warningsSent = len(events)
	if len(events) > 0 {
		m.writer.Commit(ctx, events...)
	}
}

// deferReport reports whether the node has a fault, and if so schedules another attempt. The
// leader then owns the Ready condition, and the local copy of the Node may be out of date.
func (m *machine) deferReport(ctx actor.Context) bool {
	if m.config.Heartbeats.Fault().Reason == "" {
		return false
	}
	if !m.faultTimer.Pending() {
		m.faultTimer.Set(ctx, m.work, "recheck node fault", retryDelay/4, m.reconcile)
	}
	return true
}
