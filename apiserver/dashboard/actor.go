package dashboard

import (
	"fmt"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/internal/actorview"
	"github.com/troupe-sh/troupe/messages"
)

// actorDetails is what "troupe actors describe" shows, for the page of one actor.
type actorDetails struct {
	Name    string
	Purpose string
	Above   []cell // links to the supervisors, outermost first
	State   state
	Facts   facts
	Stack   string
}

func actorLink(node, path string) string { return pageURL("actors", "node", node, "at", path) }

func describeActor(node string, b *branch) *actorDetails {
	d := &actorDetails{Name: lastSegment(b.Path), Purpose: b.Why, State: b.state, Stack: b.LastStack}
	for path := parent(b.Path); path != ""; path = parent(path) {
		d.Above = slices.Insert(d.Above, 0, cell{Text: lastSegment(path), Link: actorLink(node, path)})
	}
	if s := b.Supervision; s != nil {
		d.Facts.add("Supervisor", cell{Text: s.Supervisor, Link: actorLink(node, s.Supervisor)})
		d.Facts.add("Strategy", cell{Text: s.Strategy})
		d.Facts.add("Restart limit", cell{Text: actorview.RestartBudget(s)})
	}
	d.Facts.add("Its children", cell{Text: b.strategy()})
	d.Facts = slices.Concat(d.Facts, failureFacts(b.Actor), workFacts(b.Actor))
	return d
}

func failureFacts(a *messages.Actor) (all facts) {
	now := time.Now()
	all.add("Restarts", cell{Text: formatInt(int(a.Restarts))})
	if a.RetryTime != nil {
		all.add("Next retry", cell{Text: actorview.Due(a.RetryTime, now)})
	}
	all.add("Last failure", cell{Text: a.LastFailure, More: actorview.Elapsed(a.LastFailureTime, now) + " ago, at " + a.LastMessage})
	for _, f := range a.RecentFailures[min(1, len(a.RecentFailures)):] {
		all.add("Earlier failure", cell{Text: abbreviate(f.Reason, 160), More: actorview.Elapsed(f.Time, now) + " ago, at " + f.Message})
	}
	return all
}

func workFacts(a *messages.Actor) (all facts) {
	if a.OldestCall.GetOverdue() {
		all.add("Overdue call", cell{Text: describeCall(a.OldestCall)})
	}
	if a.Handling != "" {
		all.add("Handling", cell{Text: a.Handling + " for " + formatDuration(a.HandlingFor.AsDuration())})
	}
	for _, pending := range a.Pending {
		all.add("Waiting for", cell{Text: actorview.Pending(pending, time.Now())})
	}
	all.add("Mailbox", cell{Text: describeMailbox(a)})
	if a.Handled > 0 {
		all.add("Handled", cell{Text: countOf(int(a.Handled), "message") + ", " + meanHandlingTime(a) + " each"})
	}
	if a.SlowestMessage != "" {
		all.add("Slowest", cell{Text: formatDuration(a.Slowest.AsDuration()) + " for " + a.SlowestMessage})
	}
	return all
}

func describeCall(call *messages.ActorCall) string {
	return call.Name + " has not returned for " + call.Age.AsDuration().Round(time.Second).String()
}

// restartReportPeriod is how long a restart of an actor is a warning.
const restartReportPeriod = time.Hour

// The mailbox length and the duration from which an actor counts as behind.
const (
	longMailbox = 1000
	longWait    = 5 * time.Second
)

// actorState rates an actor's health by its failures, its calls and its mailbox.
func actorState(a *messages.Actor) state {
	failedAt := time.Time{}
	if t := a.GetLastFailureTime(); t != nil {
		failedAt = t.AsTime()
	}
	oldest, handling := a.GetOldest().AsDuration(), a.GetHandlingFor().AsDuration()
	switch {
	case a.RetryTime != nil:
		return state{levelBad, "Suspended", a.LastFailure, failedAt}
	case a.State == "Failed":
		return state{levelBad, "Failed", a.LastFailure, failedAt}
	case handling >= longWait:
		return state{levelBad, "Blocked", fmt.Sprintf("has been handling %s for %s; %s", a.Handling, formatDuration(handling), describeMailbox(a)), time.Now().Add(-handling)}
	case a.OldestCall.GetOverdue():
		return state{Level: levelBad, Word: "Overdue", Why: describeCall(a.OldestCall)}
	case a.Mailbox >= longMailbox, oldest >= longWait:
		return state{levelPoor, "Behind", describeMailbox(a), time.Now().Add(-oldest)}
	case !failedAt.IsZero() && time.Since(failedAt) < restartReportPeriod:
		return state{levelPoor, "Restarted", a.LastFailure, failedAt}
	case a.State == "Running":
		return state{Level: levelGood, Word: a.State}
	case a.State == "Stopped":
		return state{Level: levelDone, Word: a.State}
	}
	return state{Level: levelBusy, Word: a.State}
}

func describeMailbox(a *messages.Actor) string {
	s := countOf(int(a.Mailbox), "message") + " waiting"
	if d := a.GetOldest().AsDuration(); d > 0 {
		s += ", the oldest for " + formatDuration(d)
	}
	return s
}

func meanHandlingTime(a *messages.Actor) string {
	if a.GetHandled() == 0 {
		return ""
	}
	return formatDuration(a.GetBusy().AsDuration() / time.Duration(a.Handled))
}
