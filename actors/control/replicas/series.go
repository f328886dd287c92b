package replicas

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

// As in Kubernetes, so many pods get an event of their own. The next ones are counted on
// one, until none has come for a while.
const (
	singly     = 9
	seriesEnds = 10 * time.Minute
)

// series are the events of pods that were made, or of those that were deleted.
type series struct {
	untold []string
	singly int // so many have had their own
	last   time.Time
}

// events tells what is untold.
func (e *series) events(s *state, about api.Object, reason string, now time.Time) (changes []command.Change) {
	if len(e.untold) == 0 {
		return nil
	}
	if now.Sub(e.last) > seriesEnds {
		e.singly = 0
	}
	own := min(len(e.untold), singly-e.singly)
	for _, message := range e.untold[:own] {
		changes = append(changes, command.Event(about, reconcile.Lookup(s.hub), s.kind.Component, "", corev1.EventTypeNormal, reason, message, now))
	}
	if rest := e.untold[own:]; len(rest) > 0 {
		changes = append(changes, command.Combined(about, reconcile.Lookup(s.hub), s.kind.Component, corev1.EventTypeNormal, reason, rest[len(rest)-1], int32(len(rest)), now))
	}
	*e = series{singly: e.singly + own, last: now}
	return changes
}
