// Package nodes keeps a node's taints in sync with its conditions. The taints keep new pods
// off a node that is not ready, is cordoned, lacks its network, or has memory, disk or PID pressure, and evict
// pods from a node that stays not ready
// (https://kubernetes.io/docs/concepts/scheduling-eviction/taint-and-toleration/). Package
// liveness sets the NoExecute taint of an unreachable node, because it delays eviction when
// many nodes are unreachable. This package also maintains the labels and the taint of a witness.
// Each node has one actor, in the control loop of package reconcile.
package nodes

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// New returns the Decider factory for the Node with the given key.
func New(hub *journal.Hub, key api.Key, timeouts liveness.Patience) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{hub: hub, key: key, timeouts: timeouts} }
}

type state struct {
	hub         *journal.Hub // this node's replica of the cluster state
	key         api.Key
	timeouts    liveness.Patience // the cluster's failure timeouts
	nextWarning time.Time         // the earliest time of the next NodeOutdated Event
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) reconcile.Decision {
	record, ok := s.hub.Get(s.key)
	if !ok {
		return reconcile.Decision{}
	}
	node := journal.MustDecode[*corev1.Node](record)
	status := map[corev1.NodeConditionType]corev1.ConditionStatus{corev1.NodeReady: corev1.ConditionUnknown}
	for _, c := range node.Status.Conditions {
		status[c.Type] = c.Status
	}
	ready := status[corev1.NodeReady]
	update := node.DeepCopy()
	syncTaint(update, corev1.TaintNodeNotReady, corev1.TaintEffectNoSchedule, ready == corev1.ConditionFalse, now)
	// Network add-ons delete their configuration while they upgrade, and running pods do not need it.
	syncTaint(update, corev1.TaintNodeNotReady, corev1.TaintEffectNoExecute, ready == corev1.ConditionFalse && !clusternet.AwaitsPlugin(node), now)
	syncTaint(update, corev1.TaintNodeUnreachable, corev1.TaintEffectNoSchedule, ready == corev1.ConditionUnknown, now)
	syncTaint(update, corev1.TaintNodeMemoryPressure, corev1.TaintEffectNoSchedule, status[corev1.NodeMemoryPressure] == corev1.ConditionTrue, now)
	syncTaint(update, corev1.TaintNodeDiskPressure, corev1.TaintEffectNoSchedule, status[corev1.NodeDiskPressure] == corev1.ConditionTrue, now)
	syncTaint(update, corev1.TaintNodePIDPressure, corev1.TaintEffectNoSchedule, status[corev1.NodePIDPressure] == corev1.ConditionTrue, now)
	syncTaint(update, corev1.TaintNodeNetworkUnavailable, corev1.TaintEffectNoSchedule, status[corev1.NodeNetworkUnavailable] == corev1.ConditionTrue, now)
	syncTaint(update, corev1.TaintNodeUnschedulable, corev1.TaintEffectNoSchedule, node.Spec.Unschedulable, now)
	witnessChanged := witness.Sync(update) // a witness is a server that votes but runs no workloads
	sameTaints := len(update.Spec.Taints) == len(node.Spec.Taints) && slices.EqualFunc(update.Spec.Taints, node.Spec.Taints, func(a, b corev1.Taint) bool { return a.MatchTaint(&b) })
	if !witnessChanged && sameTaints {
		return s.warnIfOutdated(node, now)
	}
	return reconcile.Decision{Changes: []command.Change{{Op: command.Update, Key: s.key, Object: update, UID: node.UID, Version: record.Seq}}}
}

// warnIfOutdated repeats an Event for as long as the node's agent is too old for the cluster.
func (s *state) warnIfOutdated(node *corev1.Node, now time.Time) (d reconcile.Decision) {
	err := features.CheckVersion(node)
	if err == nil {
		return d
	}
	if now.Before(s.nextWarning) {
		d.Again = s.nextWarning.Sub(now)
	} else {
		s.nextWarning = now.Add(reconcile.Reminder)
		d.Changes = append(d.Changes, command.Event(node, reconcile.Lookup(s.hub), "node-controller", "", corev1.EventTypeWarning, "NodeOutdated", err.Error(), now))
	}
	return d
}

// syncTaint adds or removes one of the taints that this actor manages.
func syncTaint(node *corev1.Node, key string, effect corev1.TaintEffect, wanted bool, now time.Time) {
	i := slices.IndexFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == key && t.Effect == effect })
	stamp := metav1.NewTime(now.Truncate(time.Second))
	switch {
	case wanted && i < 0:
		node.Spec.Taints = append(node.Spec.Taints, corev1.Taint{Key: key, Effect: effect, TimeAdded: &stamp})
	case !wanted && i >= 0:
		node.Spec.Taints = slices.Delete(node.Spec.Taints, i, i+1)
	}
}
