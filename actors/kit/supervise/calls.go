package supervise

import (
	"path"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
)

// For returns n as the actor of an object, on which the overdue calls of n and its descendants are reported.
func (n Node) For(subject mailbox.Subject) Node {
	n.subject = &subject
	return n
}

// Calls lists the background calls of all trees that have not returned, oldest first. It omits streams.
func Calls(system *actor.ActorSystem) []mailbox.Call { return treesOf(system).ledger.Calls() }

var _ mailbox.Tracked = tracingContext{}

// Ledger implements [mailbox.Tracked].
func (w tracingContext) Ledger() (*mailbox.Ledger, mailbox.Caller, mailbox.Subject) {
	return w.cell.tree.ledger, mailbox.Caller{Path: w.cell.path, Kind: w.cell.kind.path}, w.cell.subject()
}

func (cell *actorCell) subject() mailbox.Subject {
	for c := cell; c != nil; c = c.parent {
		if c.node.subject != nil {
			return *c.node.subject
		}
	}
	return mailbox.Subject{}
}

// oldestCalls returns each actor's oldest call, by path. A call whose actor is gone counts for the nearest supervisor.
func (r *Running) oldestCalls() map[string]*mailbox.Call {
	calls := r.ledger.Calls()
	oldest := map[string]*mailbox.Call{}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, call := range calls {
		owner := call.Caller.Path
		for owner != "." && r.cells[owner] == nil {
			owner = path.Dir(owner)
		}
		if oldest[owner] == nil {
			oldest[owner] = &call
		}
	}
	return oldest
}

// addCalls counts those of calls that actors of this kind have made.
func (k *Kind) addCalls(calls []mailbox.Call) {
	for _, call := range calls {
		if call.Caller.Kind != k.Path {
			continue
		}
		k.OldestCall = max(k.OldestCall, call.Age)
		if call.Overdue {
			k.OverdueCalls++
		}
	}
}
