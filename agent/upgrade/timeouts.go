package upgrade

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/cluster/restarts"
	"github.com/troupe-sh/troupe/messages"
)

// During a trial (the test run of a new release), the agent restarts and may be rolled back. An annotation
// on the Node asks the leader to extend the node's failure timeouts and lease for that time, so that no
// pod is evicted. This file sets and removes the annotation.

const (
	// leaderTimeout bounds each wait for the leader.
	leaderTimeout = 15 * time.Second
	// leaseAge is how much of a lease can have passed when it counts as just granted.
	leaseAge = 3 * liveness.Every
)

func (s *Service) nodeKey() api.Key { return api.Key{Resource: "nodes", Name: s.Node} }

// node returns this node's Node, or nil.
func (s *Service) node() *corev1.Node {
	return journal.MustLookup[*corev1.Node](s.Hub(), s.nodeKey())
}

// extendTimeouts returns once the node can be unreachable for d without losing pods. After an
// error, [Service.Finish] restores the timeouts.
func (s *Service) extendTimeouts(ctx context.Context, d time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	if err := cmp.Or(s.setUpgradeAnnotation(ctx, d.String(), nil), s.Agent.Verify(ctx)); err != nil {
		return status.Errorf(codes.FailedPrecondition, "cannot announce the upgrade to the leader: %v", err)
	}
	// The annotation is written first, so of two operations that begin together, at least one sees the other.
	operations := restarts.Read(s.Hub().Snapshot())
	if err := cmp.Or(operations.Conflict(restarts.Upgrade), operations.Blocker(restarts.Upgrade, s.Node)); err != nil {
		return status.Error(codes.Aborted, err.Error())
	}
	for s.Lease() < d-leaseAge {
		if !lifecycle.Sleep(ctx, pollInterval) {
			return status.Error(codes.FailedPrecondition, "the leader has not extended the node's lease for the restart: check that it runs a version with \"troupe upgrade\"")
		}
	}
	return nil
}

// setUpgradeAnnotation sets [liveness.UpgradeAnnotation], or removes it if value is empty. It retries on
// conflicts, and waits until the replica shows the write. An Event reports result, if not nil.
func (s *Service) setUpgradeAnnotation(ctx context.Context, value string, result *messages.Trial) error {
	for {
		node := s.node()
		if node == nil {
			return errors.New("the node has no Node object")
		}
		updated := node.DeepCopy()
		if metav1.SetMetaDataAnnotation(&updated.ObjectMeta, liveness.UpgradeAnnotation, value); value == "" {
			delete(updated.Annotations, liveness.UpgradeAnnotation)
		}
		err := s.commit(ctx, command.Replace(node, updated))
		if err == nil && result != nil {
			_ = s.commit(ctx, s.event(node, result)) // the watchdog has logged the result too
		}
		if err != nil && !apierrors.IsConflict(err) {
			return err
		}
		replaced := func(state *journal.State) bool {
			n := journal.MustLookup[*corev1.Node](state, s.nodeKey())
			return n == nil || n.ResourceVersion != node.ResourceVersion
		}
		if node.Annotations[liveness.UpgradeAnnotation] == value && err == nil { // nothing was written
			return nil
		}
		if waitErr := s.Hub().Until(ctx, replaced, "nodes"); waitErr != nil || err == nil {
			return waitErr
		}
	}
}

func (s *Service) commit(ctx context.Context, change command.Change) error {
	done, err := s.Commit(ctx, &command.Commit{ID: uuid.NewString(), Author: command.Author{Actor: "host/upgrade"}, Changes: []command.Change{change}})
	if err != nil {
		return err
	}
	if done.Err != nil {
		return done.Err
	}
	return done.Results[0].Err
}

func (s *Service) event(n *corev1.Node, t *messages.Trial) command.Change {
	kind, reason, message := corev1.EventTypeNormal, "Upgraded", "The node was upgraded to "+t.GetVersion()
	if t.GetState() != messages.Trial_SUCCEEDED {
		kind, reason, message = corev1.EventTypeWarning, "UpgradeRolledBack", fmt.Sprintf("The upgrade to %s was rolled back: %s", t.GetVersion(), t.GetMessage())
	}
	event := command.Event(n, reconcile.Lookup(s.Hub()), "kubelet", n.Name, kind, reason, message, time.Now())
	event.Object.(*corev1.Event).Source.Host = n.Name // a worker may write only Events that name it as their source
	return event
}

// Finish returns the service that restores the node's timeouts after each trial, in the old or the new agent.
func (s *Service) Finish() lifecycle.Service {
	announced := func(state *journal.State) bool {
		n := journal.MustLookup[*corev1.Node](state, s.nodeKey())
		return liveness.UpgradeTimeout(n) > 0
	}
	return lifecycle.Service{Name: "upgrade", Purpose: "restores the node's failure timeouts after an upgrade", Run: func(ctx context.Context) error {
		for s.Hub().Until(ctx, announced, "nodes") == nil && lifecycle.Sleep(ctx, pollInterval) {
			if err := s.finish(ctx); err != nil {
				return err
			}
		}
		return nil
	}}
}

// finish removes the annotation and reports the result, unless a trial is starting or running.
func (s *Service) finish(ctx context.Context) error {
	s.busy.Lock()
	defer s.busy.Unlock()
	// With its usual timeouts, a node that has sent no heartbeat yet would be marked unreachable.
	if s.trial.watchdogRunning() || s.checkLeaderContact(ctx) != nil || liveness.UpgradeTimeout(s.node()) == 0 {
		return nil
	}
	var result *messages.Trial
	if s.release != "" {
		result = s.latestTrial()
	}
	if result != nil && result.State == messages.Trial_RUNNING { // the guard has just taken the watchdog's lock
		return nil
	}
	// This agent runs the rejected release, so it must make way for the old one.
	if result.GetState() == messages.Trial_ROLLED_BACK && result.GetArchive() == s.release.Archive() {
		s.Restart("its upgrade was not confirmed: " + result.GetMessage())
		<-ctx.Done()
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	return s.setUpgradeAnnotation(ctx, "", result)
}
