package rebalance

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/podrestart"
	"github.com/troupe-sh/troupe/api/rebalance"
	"github.com/troupe-sh/troupe/api/strategy"
	"github.com/troupe-sh/troupe/api/trial"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const (
	// moveTimeout is how long a replacement has to become ready and the original to be evicted,
	// in addition to minReadySeconds.
	moveTimeout = 5 * time.Minute
	// maxRestarts of a replacement's container end its move early.
	maxRestarts = 2
	evictRetry  = time.Second
)

// move is a [rebalance.Move] in progress. Its Replacement is empty until the pod is created.
type move struct {
	rebalance.Move
	owner   types.UID
	started time.Time
	trial   *trialState // nil for a move that evens out the load

	evicting  bool      // an eviction request is in flight
	evictErr  error     // why the last one was refused
	nextEvict time.Time // when to send the next one
}

// postponed reports whether admission has left the creation of the replacement for a later decision.
func (m *move) postponed() bool { return m.Replacement == "" && m.Error == "" }

// allMoves returns the moves of both triggers.
func (s *state) allMoves() []*move { return slices.Concat(s.moves, s.trials) }

// isMoving reports whether a move of one of owner's pods is in progress.
func (s *state) isMoving(owner *owner) bool {
	return slices.ContainsFunc(s.allMoves(), func(m *move) bool { return m.owner == owner.GetUID() })
}

// recoverMoves finds the moves that an earlier leader began, except for trials.
func recoverMoves(hub *journal.Hub) (moves []*move) {
	for _, stored := range hub.List("pods", "") {
		if !stored.Mentions(rebalance.ReplacesAnnotation) {
			continue
		}
		pod := journal.MustDecode[*corev1.Pod](stored)
		if trial.Of(pod) != nil {
			continue
		}
		original := activePod(hub, pod.Namespace, pod.Annotations[rebalance.ReplacesAnnotation])
		ref := metav1.GetControllerOfNoCopy(pod)
		if original == nil || original.UID == pod.UID || ref == nil || pod.DeletionTimestamp != nil {
			continue
		}
		if owner := ownerOf(hub, original); owner != nil && owner.GetUID() == ref.UID {
			moves = append(moves, &move{
				Move:  rebalance.Move{Namespace: pod.Namespace, Pod: original.Name, From: original.Spec.NodeName, To: pod.Spec.NodeName, Replacement: pod.Name},
				owner: ref.UID, started: pod.CreationTimestamp.Time,
			})
		}
	}
	return moves
}

// activePod returns nil for a pod that is missing, terminating or finished.
func activePod(hub *journal.Hub, namespace, name string) *corev1.Pod {
	if pod := journal.MustGet[*corev1.Pod](hub, namespace, name); pod != nil && pod.DeletionTimestamp == nil && !api.Ended(pod.Status.Phase) {
		return pod
	}
	return nil
}

// newMove returns a move and the creation of its replacement, or nil if the pod is gone.
func (s *state) newMove(planned rebalance.Move, now time.Time) (*move, command.Change) {
	original := activePod(s.hub, planned.Namespace, planned.Pod)
	if original == nil {
		return nil, command.Change{}
	}
	owner := ownerOf(s.hub, original)
	if owner == nil {
		return nil, command.Change{}
	}
	pod := strategy.PodFromTemplate(original.Namespace, owner.template, metav1.GetControllerOf(original))
	pod.Spec.NodeName = planned.To
	metav1.SetMetaDataAnnotation(&pod.ObjectMeta, rebalance.ReplacesAnnotation, original.Name)
	return &move{Move: planned, owner: owner.GetUID(), started: now}, command.Change{Op: command.Create, Key: api.KeyOf(pod), Object: pod}
}

// Answered implements [reconcile.Reviewer]: it notes the names of new replacements.
func (s *state) Answered(done []command.Change, results []command.Result, err error) {
	for i, c := range done {
		if c.Op != command.Create || c.Key.Resource != "pods" {
			continue
		}
		for _, m := range s.allMoves() {
			switch {
			case m.Namespace != c.Key.Namespace || m.Pod != c.Object.GetAnnotations()[rebalance.ReplacesAnnotation]: // another move
			case err != nil:
				m.Error = "its replacement was not created: " + err.Error()
			case results[i].Err != nil:
				m.Error = "its replacement was rejected: " + results[i].Err.Error()
			default:
				m.Replacement = results[i].Object.GetName()
			}
		}
	}
}

// advanceMoves takes the next step of each move, and reports the moves that have ended.
func (s *state) advanceMoves(now time.Time) (d reconcile.Decision) {
	s.moves = slices.DeleteFunc(s.moves, func(m *move) bool {
		changes, ended := s.advanceMove(m, now)
		d.Changes = append(d.Changes, changes...)
		return ended
	})
	return d
}

// advanceMove returns the writes for the next step of m, and whether m has ended.
func (s *state) advanceMove(m *move, now time.Time) (changes []command.Change, ended bool) {
	original := activePod(s.hub, m.Namespace, m.Pod)
	replacement := journal.MustGet[*corev1.Pod](s.hub, m.Namespace, m.Replacement)
	switch {
	case m.postponed(): // the next plan repeats the move
		return nil, true
	case original == nil:
		return s.finish(m, replacement, now), true
	case m.Error == "" && !m.evicting:
		m.Error = s.abortReason(m, replacement, now)
	}
	if m.Error == "" {
		return nil, false
	}
	// The move has failed. It ends once its replacement is being deleted.
	if replacement != nil && replacement.DeletionTimestamp == nil {
		return []command.Change{command.BeginDelete(replacement, now)}, false
	}
	s.lastFailure[m.owner] = now
	return s.finish(m, original, now), true
}

// abortReason returns why a move must be abandoned, or "".
func (s *state) abortReason(m *move, replacement *corev1.Pod, now time.Time) string {
	switch {
	case replacement == nil || replacement.DeletionTimestamp != nil:
		return "its replacement was deleted"
	case api.Ended(replacement.Status.Phase):
		return "its replacement failed: " + cmp.Or(replacement.Status.Message, replacement.Status.Reason, string(replacement.Status.Phase))
	}
	detail := ""
	for _, c := range trial.Statuses(replacement) {
		if podrestart.Unrequested(replacement, &c) >= maxRestarts && !c.Ready && !podrestart.ExplainsLastExit(replacement, &c) {
			return fmt.Sprintf("container %s of its replacement keeps crashing", c.Name)
		}
		if c.State.Waiting != nil && detail == "" {
			detail = ": " + c.State.Waiting.Reason
		}
	}
	switch {
	case now.Sub(m.started) < moveTimeout+s.minReady(replacement):
		return ""
	case m.evictErr != nil:
		return "it could not be evicted: " + m.evictErr.Error()
	}
	return fmt.Sprintf("its replacement was not ready within %s%s", moveTimeout, detail)
}

func (s *state) minReady(pod *corev1.Pod) time.Duration {
	if owner := ownerOf(s.hub, pod); owner != nil {
		return owner.minReady
	}
	return 0
}

// mayEvict reports whether the replacement of m can take over now.
func (s *state) mayEvict(m *move, now time.Time) bool {
	replacement := activePod(s.hub, m.Namespace, m.Replacement)
	if m.Error != "" || replacement == nil || now.Before(m.nextEvict) {
		return false
	}
	since, ready := reconcile.ReadySince(replacement)
	if m.trial != nil {
		return (ready || s.history.completesJobs(replacement)) && m.trial.evictable
	}
	minReady := s.minReady(replacement)
	return ready && (minReady == 0 || now.Sub(since) >= minReady)
}

// nextEviction returns the eviction in flight, or that of a pod whose replacement is available.
func (s *state) nextEviction(now time.Time) *reconcile.Task {
	moves := s.allMoves()
	// The longest wait comes first, so that an eviction that is slow to fail does not block the others.
	slices.SortStableFunc(moves, func(a, b *move) int { return a.nextEvict.Compare(b.nextEvict) })
	at := slices.IndexFunc(moves, func(m *move) bool { return m.evicting })
	if at < 0 {
		at = slices.IndexFunc(moves, func(m *move) bool { return s.mayEvict(m, now) })
	}
	if at < 0 {
		return nil
	}
	m := moves[at]
	evict := s.evict
	original := journal.MustGet[*corev1.Pod](s.hub, m.Namespace, m.Pod)
	if original == nil {
		return nil
	}
	m.evicting = true
	m.nextEvict = now.Add(evictRetry)
	if m.trial != nil {
		m.nextEvict = now.Add(trialEvictRetry)
	}
	return &reconcile.Task{
		Name: "evict pod " + m.Namespace + "/" + m.Pod,
		Do:   func(ctx context.Context) (any, error) { return nil, evict(ctx, original) },
		Done: func(_ any, err error) { m.evicting, m.evictErr = false, err },
	}
}

// finish adds a move to the report, and returns its event on the pod that remains, if there is one.
func (s *state) finish(m *move, remaining *corev1.Pod, now time.Time) []command.Change {
	if s.run != nil && !s.run.Done {
		s.run.Moves = append(s.run.Moves, m.Move)
	}
	if remaining == nil {
		return nil
	}
	kind, reason, message := corev1.EventTypeNormal, "Rebalanced", fmt.Sprintf("Replaced pod %s on node %s", m.Pod, m.From)
	if m.Error != "" {
		kind, reason, message = corev1.EventTypeWarning, "RebalanceFailed", fmt.Sprintf("The pod was not moved to node %s: %s", m.To, m.Error)
	}
	return []command.Change{command.Event(remaining, reconcile.Lookup(s.hub), component, "", kind, reason, message, now)}
}
