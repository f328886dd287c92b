package supervise

import (
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/internal/backoff"
)

// The delay before a suspended child is retried doubles between these bounds.
const (
	minRetryDelay = time.Second
	maxRetryDelay = 2 * time.Minute
)

// A declared Family receives these messages, so that it can correct the state that a suspended child has
// published. [Unknown] ignores them.
type (
	// Suspended reports that a child has exceeded its restart limit, and handles no messages until its retry.
	Suspended struct{ Child *actor.PID }
	// Retrying reports that a suspended child restarts. It precedes all messages from the new instance.
	Retrying struct{ Child *actor.PID }
)

// suspension is a pending restart.
type suspension struct {
	restart func()
	until   time.Time
}

// suspendsChildren reports whether the actor suspends a child at the restart limit instead of escalating.
// Each child of a Family manages one object. Escalating would let one bad object stop all the others, and
// the restarted Family would fail on the same object again.
func (cell *actorCell) suspendsChildren() bool { return cell.declared && cell.node.family }

// suspendChild leaves a child failed until its next retry, and notifies the Family.
func (cell *actorCell) suspendChild(s actor.Supervisor, child *actorCell, pid *actor.PID, reason any) {
	system := cell.tree.system
	self := system.NewLocalPID(cell.path)
	child.mu.Lock()
	child.suspensions++
	child.healthySince = cell.tree.options.Now()
	delay := backoff.Delay(child.suspensions, minRetryDelay, cell.node.Budget.longestDelay())
	child.mu.Unlock()
	system.Root.Send(self, Suspended{pid})
	child.suspend(delay, func() {
		system.Root.Send(self, Retrying{pid})
		s.RestartChildren(pid)
	})
	cell.tree.options.Log.Error("actor exceeded its restart limit and is suspended until a later retry; troupe actors restart retries it immediately",
		slog.String("actor", child.path), slog.Any("error", reason), slog.String("budget", cell.node.Budget.String()), slog.Duration("again", delay))
}

// longestDelay caps the retry delay. A child that runs for this long after a retry has recovered.
func (b Budget) longestDelay() time.Duration { return min(b.Within, maxRetryDelay) }

// suspend calls restart after delay, unless [Running.Fail] does so earlier.
func (cell *actorCell) suspend(delay time.Duration, restart func()) {
	s := &suspension{restart, cell.tree.options.Now().Add(delay)}
	cell.mu.Lock()
	cell.suspension = s
	cell.mu.Unlock()
	cell.tree.options.After(delay, func() { cell.endSuspension(s) })
}

func (cell *actorCell) restartIfSuspended() (suspended bool) {
	cell.mu.Lock()
	s := cell.suspension
	cell.mu.Unlock()
	if s != nil {
		cell.endSuspension(s)
	}
	return s != nil
}

// endSuspension restarts the actor, unless s has already ended.
func (cell *actorCell) endSuspension(s *suspension) {
	cell.mu.Lock()
	current := cell.suspension == s
	if current {
		cell.suspension, cell.healthySince = nil, cell.tree.options.Now()
	}
	cell.mu.Unlock()
	if current {
		s.restart()
	}
}
