package notifications

import (
	"slices"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/messages"
)

const (
	// errorOverAfter is how long only a warning must remain of an error until that counts as resolved.
	errorOverAfter = 15 * time.Minute

	// How long after its end an incident is retried, if the destination knows of it and if it does not.
	keepReported   = 24 * time.Hour
	keepUnreported = time.Hour
)

// incident is a problem as tracked for one destination, like an alert in Alertmanager. Since and Resolved
// are Unix times, and Resolved is 0 while it is open. Reported is the severity that was last delivered.
type incident = troupev1.Incident

func incidentOf(s sighting) incident {
	i := incident{
		Problem: s.ID, Object: troupev1.Reference(s.Object), Severity: notify.Warning, Code: s.Code, Since: s.firstSeen.Unix(),
		Text: s.Text, NextStep: s.NextStep, AffectedCount: int64(len(s.Affected)),
	}
	if s.Severity >= messages.Severity_SEVERITY_ERROR {
		i.Severity = notify.Error
	}
	for _, key := range s.Affected[:min(len(s.Affected), maxAffected)] {
		i.Affected = append(i.Affected, troupev1.Reference(key))
	}
	return i
}

// updateIncidents opens, escalates and resolves the destination's incidents.
func (d *destination) updateIncidents(c check, seen sightings) {
	d.dropExpired(c.now)
	d.opened = slices.DeleteFunc(d.opened, func(o opening) bool { return c.now.Sub(o.at) >= rateWindow })
	ownFailure := problem.Cluster.Name + "/" + notify.Subject(d.settings.Name) // the problem ID for failing deliveries to d itself
	var waiting []incident
	for _, p := range c.Problems {
		inc := incidentOf(seen[p.ID])
		wanted := p.ID != ownFailure && (d.settings.MinSeverity == notify.Warning || inc.Severity == notify.Error)
		// An agent's crash loop counts as confirmed at first sight, because a crashing leader may never run a second
		// check.
		lasting := p.IsConfirmed() || seen[p.ID].duration >= reportAfter
		hasIncident := d.refreshIncident(c.now, inc)
		if !hasIncident && wanted && lasting {
			if c.now.Sub(seen[p.ID].firstSeen) >= errorOverAfter { // an earlier incident may have that time in its ID
				inc.Since = c.now.Unix()
			}
			waiting = append(waiting, inc)
		}
	}
	for _, inc := range d.applyLimits(c.now, waiting) {
		d.spec.Incidents = append(d.spec.Incidents, inc)
		d.opened = append(d.opened, opening{c.now, scopesOf(inc)})
		d.timersOf(inc).lastSeen = c.now
	}
	d.dropMuted(c, seen)
	for n := range d.spec.Incidents {
		if inc := &d.spec.Incidents[n]; inc.Resolved == 0 {
			d.resolveIfOver(c, inc)
		}
	}
}

func (d *destination) find(problemID string) *incident {
	if n := slices.IndexFunc(d.spec.Incidents, func(i incident) bool { return i.Problem == problemID }); n >= 0 {
		return &d.spec.Incidents[n]
	}
	return nil
}

// refreshIncident records that a problem persists, and reports whether it has an incident. Only a change of
// severity is stored. A problem that has returned waits until its recovery is delivered.
func (d *destination) refreshIncident(now time.Time, current incident) bool {
	inc := d.find(current.Problem)
	if inc == nil {
		return false
	}
	timers := d.timersOf(*inc)
	timers.lastSeen = now
	switch {
	case inc.Resolved != 0 || inc.Severity != notify.Error || current.Severity == notify.Error:
		timers.milderSince = time.Time{}
	case timers.milderSince.IsZero():
		timers.milderSince = now
	case now.Sub(timers.milderSince) >= errorOverAfter:
		// Only a warning has remained. Resolve the error, or the next error would go unreported.
		inc.Resolved = max(timers.milderSince.Unix(), inc.Since)
	}
	if inc.Resolved == 0 && inc.Severity == notify.Warning && current.Severity == notify.Error { // escalate
		current.Since, current.Reported = inc.Since, inc.Reported
		*inc = current
	}
	return true
}

// resolveIfOver resolves i once its problem has been absent for resolveAfter.
func (d *destination) resolveIfOver(c check, i *incident) {
	timers, key := d.timersOf(*i), api.Key(i.Object)
	switch {
	case timers.lastSeen.Equal(c.now), c.Undecided[key], d.isRateLimited(*i): // the problem is present, or may be
		timers.absentSince, timers.absentFor = time.Time{}, 0
	case timers.absentSince.IsZero():
		timers.absentSince, timers.milderSince = c.now, time.Time{}
	default:
		// c.elapsed is the time since the last successful check. It is capped, so that a long gap in the checks does
		// not count as absence.
		timers.absentFor += c.elapsed
		if timers.absentFor >= resolveAfter {
			i.Resolved = max(timers.absentSince.Unix(), i.Since)
			i.Deleted = key != problem.Cluster && !objectExists(c.replica, key)
		}
	}
}

// dropExpired gives up on old, resolved incidents while deliveries to the destination fail.
func (d *destination) dropExpired(now time.Time) {
	if d.spec.Error == "" {
		return
	}
	d.removeIncidents(func(i incident) bool {
		age := now.Sub(time.Unix(i.Resolved, 0))
		tooOld := age > keepReported || i.Reported == "" && age > keepUnreported
		return i.Resolved != 0 && tooOld
	})
}

func (d *destination) removeIncidents(selected func(incident) bool) {
	for _, i := range d.spec.Incidents {
		if selected(i) {
			delete(d.timers, i.Problem)
		}
	}
	d.spec.Incidents = slices.DeleteFunc(d.spec.Incidents, selected)
}
