package supervise

import (
	"fmt"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
)

// maxRecentFailures is the number of failures that an actor's status keeps.
const maxRecentFailures = 5

// Failure is one panic or escalation.
type Failure struct {
	At      time.Time
	Reason  string
	Message string // the name or type of the message that caused it
}

// LimitAction is the consequence of a failure beyond the restart limit.
type LimitAction uint8

// The actions.
const (
	Escalate LimitAction = iota // the supervisor fails
	Suspend                     // the actor is retried with a growing delay
	FailTree                    // the failure reaches the root
)

// Supervision describes how an actor's supervisor handles its failures. It is zero for a root.
type Supervision struct {
	Supervisor   string // its path
	Strategy     Strategy
	Budget       Budget
	RestartsLeft int
	AtLimit      LimitAction
}

// recordFailure adds a failure to the actor's status and metrics. cell.mu must be held.
func (cell *actorCell) recordFailure(reason, message any, stack string) {
	cell.kind.failures.Add(1)
	latest := Failure{At: cell.tree.options.Now(), Reason: fmt.Sprint(reason), Message: mailbox.Name(message)}
	kept := cell.recent[:min(len(cell.recent), maxRecentFailures-1)]
	cell.recent = append([]Failure{latest}, kept...)
	cell.lastStack = stack
}

// allowRestart counts a restart against b, or returns false if the limit is reached.
func (cell *actorCell) allowRestart(b Budget) bool {
	cell.mu.Lock()
	defer cell.mu.Unlock()
	if cell.restartsLeft(b) == 0 {
		return false
	}
	cell.failures = append(cell.failures, cell.tree.options.Now())
	return true
}

// restartsLeft expires old failures, and returns how many restarts b still allows. An actor that was
// suspended has none until it has recovered. cell.mu must be held.
func (cell *actorCell) restartsLeft(b Budget) int {
	now := cell.tree.options.Now()
	if cell.suspensions > 0 {
		recovered := cell.suspension == nil && now.Sub(cell.healthySince) >= b.longestDelay()
		if !recovered {
			return 0
		}
		cell.suspensions, cell.failures = 0, nil
	}
	cell.failures = slices.DeleteFunc(cell.failures, func(t time.Time) bool { return now.Sub(t) >= b.Within })
	return b.Restarts - len(cell.failures)
}

func (cell *actorCell) supervision() Supervision {
	parent := cell.parent
	if parent == nil {
		return Supervision{}
	}
	s := Supervision{Supervisor: parent.path, Strategy: parent.node.Strategy, Budget: parent.node.Budget}
	cell.mu.Lock()
	s.RestartsLeft = cell.restartsLeft(s.Budget)
	cell.mu.Unlock()
	switch {
	case parent.suspendsChildren():
		s.AtLimit = Suspend
	case parent.nextFailureReachesRoot():
		s.AtLimit = FailTree
	}
	return s
}

func (cell *actorCell) nextFailureReachesRoot() bool {
	s := cell.supervision()
	isRoot := cell.path == cell.tree.name
	escalatesToRoot := s.RestartsLeft == 0 && s.AtLimit == FailTree
	return isRoot || escalatesToRoot
}
