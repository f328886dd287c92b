package agent

import (
	"context"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/between/gate"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/rights"
)

// leadershipTerms tracks this node's terms as the Raft leader. Each term has its own control tree (the
// scheduler and the controllers), which starts after the previous one has stopped.
type leadershipTerms struct {
	deps     actors.ControlDeps
	epoch    journal.Epoch        // identifies the term that tree belongs to
	pending  []journal.Leadership // changes of leadership that have not been applied yet, in order
	tree     *supervise.Running   // the latest tree; nil once it has stopped completely
	stopping bool                 // tree has been asked to stop
}

// Lead runs the control tree whenever this node is the leader.
func (a *Agent) Lead(d actors.ControlDeps) {
	d.Shared, d.Journal = a.Shared, a.Journal
	a.mu.Lock()
	a.terms.deps = d
	a.mu.Unlock()
	a.Journal.Leadership(a.onLeadershipChange)
}

func (a *Agent) onLeadershipChange(l journal.Leadership) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.terms.pending = append(a.terms.pending, l)
	// Block until the trees match the change. The single-threaded simulation (Stepped) cannot wait, and calls Step
	// instead.
	for !a.applyPendingTerms() && !a.Stepped {
		a.terms.awaitTree()
	}
}

// Step continues a change of leadership that was waiting for a tree. Only the simulation calls it.
func (a *Agent) Step() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.applyPendingTerms()
}

// applyPendingTerms applies the pending changes of leadership. It returns false if a tree must first start or stop.
func (a *Agent) applyPendingTerms() bool {
	t := &a.terms
	for {
		switch {
		case t.tree != nil && closed(t.tree.Done()): // the tree has stopped
			a.control.Store(nil)
			t.tree, t.stopping = nil, false
		case t.tree != nil && len(t.pending) > 0: // the tree's term is over
			if !t.stopping {
				t.stopping = true
				a.control.Store(nil)
				t.tree.BeginStop()
			}
			return false
		case t.tree != nil: // the tree is starting or running
			if a.control.Load() == nil && closed(t.tree.Ready()) { // the registry now receives messages
				a.control.Store(t.tree)
			}
			return a.control.Load() != nil
		case len(t.pending) == 0:
			return true
		default:
			l := t.pending[0]
			t.pending = t.pending[1:]
			if l.Leader && !a.closing {
				a.startControlTree(l.Epoch)
			}
		}
	}
}

// startControlTree starts the tree that a.Decides declares for a new term. A tree that cannot start is reported
// like the failure of a root supervisor, through a.Fell.
func (a *Agent) startControlTree(epoch journal.Epoch) {
	d := a.terms.deps
	d.Epoch, d.Client = epoch, a.guestClients(epoch)
	d = podSubresources{a, epoch}.addTo(d)
	tree, err := a.startTree(a.Decides(d, a.Features.Control(d)...))
	if err != nil {
		a.Fell("control", err)
		return
	}
	a.terms.tree, a.terms.epoch = tree, epoch
}

// AwaitControl waits until this node's control tree accepts writes in the replica's incarnation.
// A restore starts a new incarnation, and the tree restarts shortly afterwards.
func (a *Agent) AwaitControl(ctx context.Context) error {
	const interval = 10 * time.Millisecond
	for {
		a.mu.Lock()
		ready := a.Leads() && a.terms.epoch.Incarnation == a.Replica().Snapshot().Incarnation()
		a.mu.Unlock()
		if ready {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(interval):
		}
	}
}

// awaitTree returns when applyPendingTerms can make progress.
func (t *leadershipTerms) awaitTree() {
	ready := t.tree.Ready()
	if t.stopping {
		ready = nil // wait only for Done
	}
	select {
	case <-ready:
	case <-t.tree.Done():
	}
}

func closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// leadership returns the current leader, for the cluster tree.
func (a *Agent) leadership() gate.Leadership {
	return gate.Leadership{Leads: a.Leads(), Leader: a.Leader(), Epoch: a.Replica().Snapshot().Epoch()}
}

// authorize checks another node's writes.
func (a *Agent) authorize(who pki.Identity, changes ...command.Change) error {
	replica := a.Replica()
	annotationsByFeature := collect(a.Features, func(f Feature) []string { return f.NodeAnnotations })
	annotations := slices.Concat(annotationsByFeature...)
	for _, change := range changes {
		if err := rights.Write(replica, who, change, annotations...); err != nil {
			return err
		}
	}
	return nil
}
