package nodes

import (
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// pressures are conditions that keep pods away.
var pressures = map[corev1.NodeConditionType]string{
	corev1.NodeMemoryPressure: "memory", corev1.NodeDiskPressure: "disk", corev1.NodePIDPressure: "process IDs",
}

// Explain implements [reconcile.Explainer]. Of a machine that is silent another
// actor knows more, which listens.
func (s *state) Explain(_ api.Key, _ time.Time) *messages.Reason {
	hub := s.hub.Snapshot()
	node, ok := reconcile.Lookup(hub)(s.key).(*corev1.Node)
	if !ok {
		return nil
	}
	if r := reconcile.Leaving(hub, node); r != nil {
		return r
	}
	ready := corev1.NodeCondition{Status: corev1.ConditionUnknown}
	var short []string
	for _, c := range node.Status.Conditions {
		switch {
		case c.Type == corev1.NodeReady:
			ready = c
		case c.Status == corev1.ConditionTrue && pressures[c.Type] != "":
			short = append(short, pressures[c.Type])
		}
	}
	since := ready.LastTransitionTime.Time
	var against []string
	if len(short) > 0 {
		against = append(against, "it is low on "+strings.Join(short, " and "))
	}
	if node.Spec.Unschedulable {
		against = append(against, fmt.Sprintf("it is cordoned (run \"troupe uncordon %s\" to undo that)", node.Name))
	}
	switch {
	case ready.Status == corev1.ConditionUnknown:
		return why.Actor(why.Liveness, s.key)
	case ready.Status == corev1.ConditionFalse:
		return why.Since(why.Stuck("NodeNotReady", "is not ready: %s", ready.Message), since, time.Time{})
	case len(against) > 0:
		r := why.Stuck("NodePressure", "is ready, but accepts no new pods: %s", strings.Join(against, ", "))
		if len(short) == 0 { // an administrator intends this
			r.Code, r.Severity = "NodeCordoned", messages.Severity_SEVERITY_INFO
		}
		return r
	}
	return why.Since(why.Done("is ready"), since, time.Time{})
}
