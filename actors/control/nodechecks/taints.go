package nodechecks

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/internal/safetext"
)

// maxCause limits the length of an annotation.
const maxCause = 512

type event struct{ eventType, reason, message string }

// checkEvents are the Events for the beginning and the end of a failure.
var checkEvents = map[nodecheck.Check]struct{ failed, passed event }{
	nodecheck.TestContainer: {
		failed: event{corev1.EventTypeWarning, "TestContainerFailed", "Troupe's test container cannot start"},
		passed: event{corev1.EventTypeNormal, "TestContainerPassed", "Troupe's test container starts again"},
	},
	nodecheck.PodNetwork: {
		failed: event{corev1.EventTypeWarning, "PodNetworkUnreachable", "The node is cut off from the pod network"},
		passed: event{corev1.EventTypeNormal, "PodNetworkReachable", "The node is reachable over the pod network again"},
	},
}

// updateNodes returns the next changes of the Nodes. All annotations are written before any taint, because a
// node's taint depends on which other nodes fail.
func (s *state) updateNodes(nodes []*corev1.Node, enabled checkSet, now time.Time) (changes []command.Change) {
	for _, check := range nodecheck.All {
		for _, n := range nodes {
			changes = append(changes, s.updateAnnotation(n, check, enabled, now)...)
		}
		if len(changes) > 0 {
			return changes
		}
	}
	for _, check := range nodecheck.All {
		for _, n := range nodes {
			changes = append(changes, s.updateTaint(n, check, nodes, now)...)
		}
		if len(changes) > 0 {
			return changes
		}
	}
	return nil
}

// updateAnnotation records the beginning or the end of a failure. It keeps the first cause, so that a lasting failure
// causes no further writes.
func (s *state) updateAnnotation(n *corev1.Node, check nodecheck.Check, enabled checkSet, now time.Time) []command.Change {
	checked := subject{n.Name, check}
	result := s.results[checked]
	recorded := check.Cause(n) != ""
	switch {
	case recorded && !enabled[check]:
		return []command.Change{removeAnnotation(n, check)}
	case recorded && result.Outcome == nodecheck.Passed:
		return []command.Change{removeAnnotation(n, check), s.event(n, checkEvents[check].passed, now)}
	case !recorded && enabled[check] && s.failures[checked] >= failureThreshold[check]:
		cause := cmp.Or(safetext.Sentence(result.Cause, maxCause), "unknown error")
		updated := n.DeepCopy()
		metav1.SetMetaDataAnnotation(&updated.ObjectMeta, string(check), cause)
		failed := checkEvents[check].failed
		failed.message += ": " + cause
		return []command.Change{command.Replace(n, updated), s.event(n, failed, now)}
	}
	return nil
}

func removeAnnotation(n *corev1.Node, check nodecheck.Check) command.Change {
	updated := n.DeepCopy()
	delete(updated.Annotations, string(check))
	return command.Replace(n, updated)
}

// updateTaint taints a failing node for as long as another node can take its pods.
func (s *state) updateTaint(n *corev1.Node, check nodecheck.Check, nodes []*corev1.Node, now time.Time) []command.Change {
	failing := check.Cause(n) != ""
	wanted := failing && slices.ContainsFunc(nodes, func(other *corev1.Node) bool { return canReplace(other, n) })
	if wanted == check.HasTainted(n) {
		return nil
	}
	updated := n.DeepCopy()
	var report event
	if wanted {
		added := metav1.NewTime(now.Truncate(time.Second))
		updated.Spec.Taints = append(updated.Spec.Taints, corev1.Taint{Key: string(check), Effect: corev1.TaintEffectNoSchedule, TimeAdded: &added})
		report = event{corev1.EventTypeNormal, "NodeTainted", fmt.Sprintf("Added the taint %s: new pods avoid the node until it passes the check", check)}
	} else {
		updated.Spec.Taints = slices.DeleteFunc(updated.Spec.Taints, check.IsTaint)
		report = event{corev1.EventTypeNormal, "NodeUntainted", fmt.Sprintf("Removed the taint %s", check)}
		if failing {
			report.message += ", because no other node accepts new pods"
		}
	}
	return []command.Change{command.Replace(n, updated), s.event(n, report, now)}
}

// canReplace reports whether other is healthy, and needs no toleration that the failing node does not need.
func canReplace(other, failing *corev1.Node) bool {
	if !nodecondition.InService(other) || other.Spec.Unschedulable || nodecheck.Fails(other) {
		return false
	}
	for _, taint := range other.Spec.Taints {
		shared := slices.ContainsFunc(failing.Spec.Taints, func(t corev1.Taint) bool { return t.MatchTaint(&taint) && t.Value == taint.Value })
		if !shared && taint.Effect != corev1.TaintEffectPreferNoSchedule {
			return false
		}
	}
	return true
}

func (s *state) event(n *corev1.Node, e event, now time.Time) command.Change {
	return command.Event(n, reconcile.Lookup(s.Hub), "node-controller", "", e.eventType, e.reason, e.message, now)
}
