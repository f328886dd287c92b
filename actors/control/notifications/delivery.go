package notifications

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/internal/backoff"
)

const (
	messageGap = 2 * time.Second // stays below the rate limits of Slack and Discord
	minBackoff = 10 * time.Second
	maxBackoff = 5 * time.Minute
)

// destination is the delivery state of one receiver of notifications, such as a Slack webhook. It has at
// most one request in flight. A destination with the Ping format gets periodic pings instead of incidents.
type destination struct {
	settings     notify.Destination    // from the destination's Secret
	invalid      bool                  // the Secret's settings cannot be used
	spec         troupev1.NotifierSpec // the state that is stored in its Notifier object
	unsavedSince time.Time             // zero while the stored spec is current

	timers map[string]*incidentTimers // by the problem ID of an incident
	opened []opening                  // the incidents that were opened within rateWindow

	sending     bool
	failures    int       // consecutive
	nextAttempt time.Time // a test does not wait for this
	pausedUntil time.Time // nothing is sent before this
}

// incidentTimers is the in-memory state of an incident, which a new leader can do without.
type incidentTimers struct {
	lastSeen, absentSince time.Time
	milderSince           time.Time // since when an error has been only a warning
	absentFor             time.Duration
	rejections            int
	nextAttempt           time.Time
}

// attempt is one request to a destination, and then its outcome.
type attempt struct {
	to       *destination // only for use in the actor
	settings notify.Destination
	message  notify.Message

	skipped bool // leadership could not be confirmed
	failure *notify.Failure
}

func newDestination(now time.Time, spec troupev1.NotifierSpec) *destination {
	shortenStored(spec.Incidents)
	pause := min(max(time.Unix(spec.RetryAfter, 0).Sub(now), 0), notify.MaxRetryAfter) // the last leader's clock may have been wrong
	return &destination{spec: spec, timers: map[string]*incidentTimers{}, pausedUntil: now.Add(pause)}
}

// configure loads the settings from the destination's Secret. Correcting them ends the backoff.
func (d *destination) configure(now time.Time, secret *corev1.Secret) {
	settings, err := notify.DestinationOf(secret)
	urlChanged := d.settings.URL != "" && d.settings.URL != settings.URL
	repaired := d.invalid && err == nil
	if urlChanged || repaired {
		d.clearFailure()
		d.nextAttempt, d.pausedUntil = now, now
	}
	if settings.Format == notify.Ping {
		d.removeIncidents(func(incident) bool { return true })
	}
	d.settings = settings
	d.invalid = err != nil
	if d.invalid {
		d.recordFailure(now, "invalid settings: "+err.Error())
		// Copying the test ID to the spec completes a requested test, here with the error.
		d.spec.Test, d.spec.TestError = settings.Test, d.spec.Error
	}
	d.failTestIfPaused(now)
}

// failTestIfPaused completes a requested test that would have to wait for Retry-After.
func (d *destination) failTestIfPaused(now time.Time) {
	if wait := d.pausedUntil.Sub(now); d.testRequested() && wait > minBackoff {
		d.spec.Test, d.spec.TestError = d.settings.Test, d.spec.Error+", with a Retry-After that ends in "+wait.Round(time.Second).String()
	}
}

// testRequested reports whether "troupe notify test" has set a test ID that has no result yet.
func (d *destination) testRequested() bool {
	return d.settings.Test != "" && d.settings.Test != d.spec.Test
}

func (d *destination) timersOf(i incident) *incidentTimers {
	if d.timers[i.Problem] == nil {
		d.timers[i.Problem] = &incidentTimers{}
	}
	return d.timers[i.Problem]
}

// nextMessage returns the message to send now. Incidents about nodes and the cluster go first. If it is too early
// for a message, p.reachedOrRequeue schedules another decision. checksHealthy means that the last search for
// problems was recent and succeeded. Otherwise pings stop, so that their receiver raises the alarm.
func (d *destination) nextMessage(p *plan, checksHealthy bool) (m notify.Message, ok bool) {
	switch {
	case !p.reachedOrRequeue(d.pausedUntil):
		return m, false
	case d.testRequested():
		return testMessage(d.settings), true
	case !p.reachedOrRequeue(d.nextAttempt):
		return m, false
	case d.settings.Format == notify.Ping:
		return notify.Message{Type: notify.TypePing}, checksHealthy
	}
	var pending []incident
	for _, inc := range d.spec.Incidents {
		undelivered := inc.Reported != inc.Severity || inc.Resolved != 0
		if undelivered && p.reachedOrRequeue(d.timersOf(inc).nextAttempt) {
			pending = append(pending, inc)
		}
	}
	if len(pending) == 0 {
		return m, false
	}
	urgent := slices.IndexFunc(pending, func(inc incident) bool {
		class := scopesOf(inc).class
		return class != objectsClass && inc.Problem != summaryPrefix+string(objectsClass)
	})
	if urgent >= 0 {
		return d.messageOf(pending[urgent]), true
	}
	return d.messageOf(pending[0]), true
}

// recordAttempt applies the outcome of a request.
func (d *destination) recordAttempt(now time.Time, a attempt) {
	d.sending = false
	if a.skipped {
		d.pausedUntil = now.Add(messageGap)
		return
	}
	var subject *incident // nil for a test, a ping, or an incident that has expired meanwhile
	if n := slices.IndexFunc(d.spec.Incidents, func(i incident) bool { return d.incidentID(i) == a.message.Incident }); n >= 0 {
		subject = &d.spec.Incidents[n]
	}
	if a.failure == nil {
		d.delivered(now, a.message, subject)
	} else {
		d.failed(now, *a.failure, subject)
	}
	if a.message.Type == notify.TypeTest {
		d.spec.Test, d.spec.TestError = a.settings.Test, d.spec.Error
	}
	d.failTestIfPaused(now)
}

func (d *destination) delivered(now time.Time, m notify.Message, subject *incident) {
	if m.Type != notify.TypePing || d.spec.Delivered == 0 { // regular pings cause no writes
		d.spec.Delivered = now.Unix()
	}
	d.clearFailure()
	d.nextAttempt = now.Add(messageGap)
	switch {
	case d.settings.Format == notify.Ping:
		d.nextAttempt = now.Add(d.settings.Interval)
	case subject == nil:
	case m.Type == notify.TypeResolved:
		d.removeIncidents(func(i incident) bool { return d.incidentID(i) == m.Incident })
	default:
		subject.Reported = m.Severity
	}
}

func (d *destination) failed(now time.Time, f notify.Failure, subject *incident) {
	d.recordFailure(now, f.Reason)
	d.pausedUntil = now.Add(f.RetryAfter)
	d.spec.RetryAfter = 0
	if f.RetryAfter > 0 {
		d.spec.RetryAfter = d.pausedUntil.Unix() + 1 // rounded up to a whole second
	}
	if f.Rejected && subject != nil { // one message must not block the others
		timers := d.timersOf(*subject)
		timers.rejections++
		timers.nextAttempt = now.Add(backoff.Delay(timers.rejections, time.Minute, maxBackoff))
		d.nextAttempt = now.Add(messageGap)
		return
	}
	limit := maxBackoff
	if d.settings.Format == notify.Ping {
		limit = min(limit, d.settings.Interval)
	}
	d.failures++
	d.nextAttempt = now.Add(backoff.Delay(d.failures, minBackoff, limit))
}

func (d *destination) recordFailure(now time.Time, reason string) {
	if d.spec.Error == "" {
		d.spec.FailingSince = now.Unix()
	}
	d.spec.Error = reason
}

func (d *destination) clearFailure() {
	d.failures = 0
	d.spec.Error = ""
	d.spec.FailingSince = 0
	d.spec.RetryAfter = 0
}
