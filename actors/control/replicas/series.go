package replicas

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

// As in Kubernetes, the first maxIndividual pods each get an Event. Later ones are combined into one, until
// there has been none for seriesTimeout.
const (
	maxIndividual = 9
	seriesTimeout = 10 * time.Minute
)

// series aggregates the Events of either pod creations or pod deletions.
type series struct {
	pending    []string
	individual int // number of uncombined Events so far
	last       time.Time
}

// events returns the Events for the pending messages, and clears them.
func (e *series) events(s *state, about api.Object, reason string, now time.Time) (changes []command.Change) {
	if len(e.pending) == 0 {
		return nil
	}
	if now.Sub(e.last) > seriesTimeout {
		e.individual = 0
	}
	uncombined := min(len(e.pending), maxIndividual-e.individual)
	for _, message := range e.pending[:uncombined] {
		changes = append(changes, command.Event(about, reconcile.Lookup(s.hub), s.kind.Component, "", corev1.EventTypeNormal, reason, message, now))
	}
	if rest := e.pending[uncombined:]; len(rest) > 0 {
		changes = append(changes, command.Combined(about, reconcile.Lookup(s.hub), s.kind.Component, corev1.EventTypeNormal, reason, rest[len(rest)-1], int32(len(rest)), now))
	}
	*e = series{individual: e.individual + uncombined, last: now}
	return changes
}
