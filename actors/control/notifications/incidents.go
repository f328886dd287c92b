package notifications

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/messages"
)

const (
	maxText     = 900
	maxAffected = 5

	// errorOverAfter is how long only a warning must remain of an error until that counts as resolved.
	errorOverAfter = 15 * time.Minute

	// How long after its end an incident is retried, if the destination knows of it and if it does not.
	keepReported   = 24 * time.Hour
	keepUnreported = time.Hour
)

type incident = troupev1.Incident

func incidentOf(s sighting) incident {
	i := incident{
		Problem: s.ID, Object: troupev1.Reference(s.Object), Severity: notify.Warning, Code: s.Code, Since: s.first.Unix(),
		Text: oneLine(s.Text), NextStep: oneLine(s.NextStep), AffectedCount: int64(len(s.Affected)),
	}
	if s.Severity >= messages.Severity_SEVERITY_ERROR {
		i.Severity = notify.Error
	}
	for _, key := range s.Affected[:min(len(s.Affected), maxAffected)] {
		i.Affected = append(i.Affected, troupev1.Reference(key))
	}
	return i
}

// oneLine keeps users' text from imitating other lines of a message.
func oneLine(text string) string {
	return notify.Truncate(strings.Map(func(r rune) rune {
		if !strconv.IsPrint(r) {
			return ' '
		}
		return r
	}, text), maxText)
}

// updateIncidents opens, escalates and resolves the destination's incidents.
func (d *destination) updateIncidents(c check, seen sightings) {
	d.dropExpired(c.now)
	d.opened = slices.DeleteFunc(d.opened, func(o opening) bool { return c.now.Sub(o.at) >= rateWindow })
	ownFailure := problem.Cluster.Name + "/" + notify.Subject(d.settings.Name)
	var waiting []incident
	for _, p := range c.Problems {
		i := incidentOf(seen[p.ID])
		wanted := p.ID != ownFailure && (d.settings.MinSeverity == notify.Warning || i.Severity == notify.Error)
		lasting := p.IsConfirmed() || seen[p.ID].observed >= reportAfter
		if !d.refresh(c.now, i) && wanted && lasting {
			if c.now.Sub(seen[p.ID].first) >= errorOverAfter { // an earlier incident may have that time in its ID
				i.Since = c.now.Unix()
			}
			waiting = append(waiting, i)
		}
	}
	for _, i := range d.applyLimits(c.now, waiting) {
		d.spec.Incidents = append(d.spec.Incidents, i)
		d.opened = append(d.opened, opening{c.now, scopesOf(i)})
		d.progressOf(i).lastSeen = c.now
	}
	for n := range d.spec.Incidents {
		if i := &d.spec.Incidents[n]; i.Resolved == 0 {
			d.resolveIfOver(c, i)
		}
	}
}

func (d *destination) find(problemID string) *incident {
	if n := slices.IndexFunc(d.spec.Incidents, func(i incident) bool { return i.Problem == problemID }); n >= 0 {
		return &d.spec.Incidents[n]
	}
	return nil
}

// refresh records that a problem persists, and reports whether it has an incident. Only a change of
// severity is stored. A problem that has returned waits until its recovery is delivered.
func (d *destination) refresh(now time.Time, current incident) bool {
	i := d.find(current.Problem)
	if i == nil {
		return false
	}
	p := d.progressOf(*i)
	p.lastSeen = now
	switch {
	case i.Resolved != 0 || i.Severity != notify.Error || current.Severity == notify.Error:
		p.milderSince = time.Time{}
	case p.milderSince.IsZero():
		p.milderSince = now
	case now.Sub(p.milderSince) >= errorOverAfter: // or the next error would go unreported
		i.Resolved = max(p.milderSince.Unix(), i.Since)
	}
	if i.Resolved == 0 && i.Severity == notify.Warning && current.Severity == notify.Error {
		current.Since, current.Reported = i.Since, i.Reported
		*i = current
	}
	return true
}

func (d *destination) resolveIfOver(c check, i *incident) {
	p, key := d.progressOf(*i), api.Key(i.Object)
	switch {
	case p.lastSeen.Equal(c.now), c.Undecided[key], d.isRateLimited(*i):
		p.absentSince, p.absent = time.Time{}, 0
	case p.absentSince.IsZero():
		p.absentSince, p.milderSince = c.now, time.Time{}
	default:
		if p.absent += c.elapsed; p.absent >= resolveAfter {
			_, exists := c.replica.Get(key)
			i.Resolved, i.Deleted = max(p.absentSince.Unix(), i.Since), !exists && key != problem.Cluster
		}
	}
}

func (d *destination) dropExpired(now time.Time) {
	if d.spec.Error == "" {
		return
	}
	d.remove(func(i incident) bool {
		age := now.Sub(time.Unix(i.Resolved, 0))
		tooOld := age > keepReported || i.Reported == "" && age > keepUnreported
		return i.Resolved != 0 && tooOld
	})
}

func (d *destination) remove(selected func(incident) bool) {
	for _, i := range d.spec.Incidents {
		if selected(i) {
			delete(d.progress, i.Problem)
		}
	}
	d.spec.Incidents = slices.DeleteFunc(d.spec.Incidents, selected)
}
