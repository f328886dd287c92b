package pods

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/cluster/restore/displaced"
)

const (
	// forever is longer than any toleration.
	forever = time.Duration(1<<63 - 1)
	// kubernetesToleration is what Kubernetes gives every pod on a node that has failed.
	kubernetesToleration = 300 * time.Second
	// runtimeRecovery is how long an agent can take to replace a hung container runtime.
	runtimeRecovery = 3 * time.Minute
	// obstacleRetry is how often a pod that cannot be replaced is checked again.
	obstacleRetry = 5 * time.Second
)

// timeUntilEviction returns how long the pod stays on its node at least. It records when each taint was
// first seen, and what prevents an eviction that is due.
func (s *state) timeUntilEviction(pod *corev1.Pod, node *corev1.Node, now time.Time) time.Duration {
	left := forever
	seen := map[string]time.Time{}
	s.evictionBlocker, s.evictAt = "", time.Time{}
	for _, t := range node.Spec.Taints {
		if t.Effect != corev1.TaintEffectNoExecute {
			continue
		}
		name := t.Key + "=" + t.Value
		since, ok := s.taintFirstSeen[name]
		if !ok {
			since = now // TimeAdded can come from another clock
		}
		seen[name] = since
		tolerated := s.toleration(pod, node, t)
		if tolerated == forever {
			continue
		}
		rest := max(tolerated-now.Sub(since), 0)
		if rest == 0 && isNodeFailureTaint(t) {
			s.evictionBlocker = s.replacementObstacle(pod, node, t, now)
			if s.evictionBlocker != "" {
				rest = obstacleRetry
			}
		}
		left = min(left, rest)
	}
	s.taintFirstSeen = seen
	if left != forever && s.evictionBlocker == "" {
		s.evictAt = now.Add(left)
	}
	return left
}

// toleration returns how long the pod stays on a node with the taint. docs/reference/failures.md has the
// same rules as a table.
func (s *state) toleration(pod *corev1.Pod, node *corev1.Node, t corev1.Taint) time.Duration {
	unreachable := t.Key == corev1.TaintNodeUnreachable
	tolerated, explicit := explicitToleration(pod, t)
	timeouts := s.timeouts.For(node)
	timeout := notReadyTimeout(node, timeouts.NotReady)
	if unreachable {
		timeout = timeouts.Unreachable
	}
	guarded := unreachable && s.isGuardedByAttachment(pod)
	// exclusiveUse finds what two pods must not share: a single-node volume, or the name of a StatefulSet's pod.
	exclusive := api.AtMostOnce(pod) || s.exclusiveUse(pod) != ""
	unsafeToEvict := exclusive && !guarded
	switch stopped := s.isStopped(pod, node); {
	case t.Key == witness.Taint && witness.Is(node): // a witness only votes, and runs no pods
		return 0
	case unreachable && !stopped && unsafeToEvict: // the pod may still be running
		return forever
	case stopped && displaced.MayBeRunning(pod): // its toleration must not block its namespace's other at-most-once pods
		return 0
	case explicit || !isNodeFailureTaint(t):
		return tolerated
	case stopped:
		return min(s.timeouts.Unreachable, timeouts.Unreachable) // a node's longer timeout does not delay a pod that has stopped
	case isBare(pod) || len(s.localClaims(pod)) > 0: // nothing could replace it on another node
		return forever
	case dockercompat.StopRequested(pod.Annotations) && pod.DeletionTimestamp == nil:
		return forever // a replacement would run, and lack the pod's files
	case !unreachable && shutdown.Affects(pod):
		// The node has begun to stop the pod for a host shutdown, so there is no recovery to wait for.
		return 0
	case guarded: // a replacement could not start sooner, because it waits for the volume
		return max(timeout, kubernetesToleration)
	case s.isReplica(pod) || api.AtMostOnce(pod):
		return timeout
	}
	return max(timeout, kubernetesToleration)
}

// notReadyTimeout extends the configured timeout while the node's runtime may still be replaced, because its
// containers keep running. A timeout below the default asks for early failover, and is not extended.
func notReadyTimeout(node *corev1.Node, configured time.Duration) time.Duration {
	shortened := configured < liveness.Patience{}.Filled().NotReady
	recovering := nodecondition.AwaitsRuntime(node) || nodecondition.IsReady(node) // the taint briefly outlasts its cause
	if recovering && !shortened {
		return max(configured, runtimeRecovery)
	}
	return configured
}

// explicitToleration returns the shortest of the pod's tolerations that match t, as in Kubernetes.
func explicitToleration(pod *corev1.Pod, t corev1.Taint) (shortest time.Duration, found bool) {
	for i := range pod.Spec.Tolerations {
		toleration := &pod.Spec.Tolerations[i]
		const comparisonOperators = false // the toleration operators Lt and Gt
		if !toleration.ToleratesTaint(klog.Background(), &t, comparisonOperators) {
			continue
		}
		if !found {
			shortest, found = forever, true
		}
		if seconds := toleration.TolerationSeconds; seconds != nil && *seconds < int64(forever/time.Second) {
			shortest = min(shortest, time.Duration(max(*seconds, 0))*time.Second)
		}
	}
	return shortest, found
}

// isStopped reports whether the pod is known to do no more work, without confirmation by its node: it has terminated,
// it is an at-most-once pod whose node's lease has expired, or its local volume has failed over to another node and
// it holds nothing else exclusively.
func (s *state) isStopped(pod *corev1.Pod, node *corev1.Node) bool {
	if api.Ended(pod.Status.Phase) || isFenced(pod, node) {
		return true
	}
	return !api.AtMostOnce(pod) && s.volumeFailedOver(pod) && s.exclusiveUse(pod) == ""
}

func canRunPods(node *journal.Record) bool {
	n := journal.MustDecode[*corev1.Node](node)
	return nodecondition.IsReady(n) && !witness.Is(n)
}

// replacementObstacle returns why evicting the pod from its failed node would gain nothing. A pod
// with its own toleration is evicted as in Kubernetes: unless all nodes have failed.
func (s *state) replacementObstacle(pod *corev1.Pod, node *corev1.Node, t corev1.Taint, now time.Time) string {
	switch _, explicit := explicitToleration(pod, t); {
	case pod.DeletionTimestamp != nil || s.isStopped(pod, node):
		return ""
	case !slices.ContainsFunc(s.hub.List("nodes", ""), canRunPods):
		return "no node is Ready"
	case explicit:
		return ""
	case s.templateNode(pod) == node.Name:
		return "its pod template sets nodeName"
	}
	return s.forecast.Reserve(pod, now)
}
