// Package pods handles the parts of the pod lifecycle that belong to neither the scheduler nor
// the node. It finishes the deletion of pods that were never scheduled, cleans up pods whose
// node is deleted or unreachable, and evicts pods for NoExecute taints
// (https://kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle/#pod-garbage-collection,
// https://kubernetes.io/docs/concepts/scheduling-eviction/taint-and-toleration/#taint-based-evictions).
// Each pod has one actor, in the shell of package reconcile. Above 2,000 pods, an actor is
// started only for a pod that needs work.
package pods

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/family"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// quarantine is how long a node may be missing before its pods are given up, as in Kubernetes.
const quarantine = 40 * time.Second

// New returns what decides for the pod named key.
func New(hub *journal.Hub, key api.Key, patience liveness.Patience) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return newState(hub, key, patience) }
}

func newState(hub *journal.Hub, key api.Key, patience liveness.Patience) *state {
	return &state{hub: hub, key: key, patience: patience.Filled()}
}

// awake is for how many pods there is an actor though it has nothing to do.
const awake = 2000

// Dormancy is that of their family; beyond 0 is the usual number.
func Dormancy(hub *journal.Hub, patience liveness.Patience, beyond int) family.Dormancy {
	return family.Dormancy{Beyond: cmp.Or(beyond, awake), Decider: func(key api.Key) family.Sleeper {
		return newState(hub, key, patience)
	}}
}

// Blank implements [family.Sleeper].
func (s *state) Blank() bool { return s.lostAt.IsZero() && len(s.taints) == 0 && s.marked.IsZero() }

// Route tells which pods it concerns that a node comes or goes, or what it says
// that may drive pods away.
func Route(hub *journal.Hub) func(journal.Changed) []api.Key {
	return func(c journal.Changed) (keys []api.Key) {
		record := c.New
		if record == nil {
			record = c.Old
		}
		if record.Key.Resource != "nodes" || c.Old != nil && c.New != nil && speaksOf(c.Old) == speaksOf(c.New) {
			return nil
		}
		for _, pod := range hub.Index("node="+record.Key.Name, "pods") {
			keys = append(keys, pod.Key)
		}
		return keys
	}
}

// speaksOf is what a node says that decides about its pods, as a text to compare.
func speaksOf(record *journal.Record) string {
	n := reconcile.Object(record).(*corev1.Node)
	var b strings.Builder
	for _, t := range n.Spec.Taints {
		if t.Effect == corev1.TaintEffectNoExecute {
			fmt.Fprintf(&b, "%s=%s,", t.Key, t.Value)
		}
	}
	fmt.Fprint(&b, unknown(n), n.Annotations[liveness.LeaseEnded])
	return b.String()
}

// state is what one pod's actor knows beside the hub.
type state struct {
	hub      *journal.Hub
	key      api.Key
	patience liveness.Patience
	lostAt   time.Time            // since when its node has been missing
	taints   map[string]time.Time // that drive pods away: since when its node has had them
	marked   metav1.Time          // the silence of its node that was written to the pod
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) reconcile.Decision {
	record, ok := s.hub.Get(s.key)
	if !ok {
		return reconcile.Decision{}
	}
	pod := reconcile.Object(record).(*corev1.Pod)
	if pod.Spec.NodeName == "" {
		s.lostAt = time.Time{}
		if pod.DeletionTimestamp != nil && len(pod.Finalizers) == 0 {
			return reconcile.Decision{Changes: []command.Change{{Op: command.Delete, Key: s.key, UID: pod.UID, Version: record.Seq}}} // no machine has it to stop
		}
		return reconcile.Decision{}
	}
	if node, ok := s.hub.Get(api.Key{Resource: "nodes", Name: pod.Spec.NodeName}); ok {
		s.lostAt = time.Time{}
		return s.evict(pod, reconcile.Object(node).(*corev1.Node), record.Seq, now)
	}
	if s.lostAt.IsZero() {
		s.lostAt = now
	}
	wait := quarantine
	if api.AtMostOnce(pod) { // the machine may have had a lease just before
		wait = max(wait, s.patience.Lease+liveness.Margin)
	}
	if rest := wait - now.Sub(s.lostAt); rest > 0 {
		return reconcile.Decision{Again: rest}
	}
	return s.abandon(pod, record.Seq, "Node "+pod.Spec.NodeName+" which was running pod "+pod.Name+" is gone", now)
}
