package dashboard_test

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func (w *world) event(namespace, reason string, about corev1.ObjectReference) {
	w.put(&corev1.Event{ObjectMeta: named(namespace, reason), Reason: reason, Message: "happened", InvolvedObject: about, LastTimestamp: w.ago(0)})
}

// A node names itself in place of its UID, and the control plane uses the real one.
func TestANodesPageHasAllItsEvents(t *testing.T) {
	w := newWorld(t)
	n := w.node("n1", corev1.ConditionTrue)
	w.put(n)
	w.event("default", "NodeReady", corev1.ObjectReference{Kind: "Node", Name: "n1", UID: "n1"})
	w.event("default", "NodeNotReady", corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: "n1", UID: n.UID})
	w.event("kube-system", "Rebooting", corev1.ObjectReference{Kind: "Node", Name: "n1"})
	w.event("default", "OfAnotherNode", corev1.ObjectReference{Kind: "Node", Name: "n10", UID: "n10"})
	w.event("default", "OfAnotherGroup", corev1.ObjectReference{APIVersion: "longhorn.io/v1beta2", Kind: "Node", Name: "n1"})
	w.event("shop", "OfATenant", corev1.ObjectReference{Kind: "Node", Namespace: "shop", Name: "n1", UID: n.UID})
	page := text(w.get("object?of=nodes/n1").Body.String())
	shows(t, page, "Rebooting", "NodeNotReady", "NodeReady")
	omits(t, page, "OfAnother", "OfATenant", "an earlier object")
}

func TestEventsOutliveTheirObject(t *testing.T) {
	w := newWorld(t)
	w.event("shop", "Evicted", corev1.ObjectReference{APIVersion: "v1", Kind: "Pod", Namespace: "shop", Name: "db-0", UID: "first"})
	w.event("shop", "OfAService", corev1.ObjectReference{APIVersion: "v1", Kind: "Service", Namespace: "shop", Name: "db-0"})
	shows(t, text(w.get("object?of=pods/shop/db-0").Body.String()), "Deleted", "Evicted")
	w.put(w.pod("shop", "db-0", "n1", nil))
	page := text(w.get("object?of=pods/shop/db-0").Body.String())
	shows(t, page, "Evicted", "about an earlier object with this name")
	omits(t, page, "OfAService")
	omits(t, w.getAs(w.grant("dev", "shop", "pods"), "object?of=pods/shop/db-0").Body.String(), "Evicted")
}

func TestOmittedEventsAreCountedAndLinked(t *testing.T) {
	w := newWorld(t)
	w.put(w.pod("shop", "db-0", "n1", nil))
	for i := range 51 {
		w.event("shop", fmt.Sprintf("Step%02d", i), corev1.ObjectReference{Kind: "Pod", Namespace: "shop", Name: "db-0"})
	}
	page := w.get("object?of=pods/shop/db-0").Body.String()
	shows(t, page, "the latest 50 of 51", "Step50", "Step01", "events?ns=shop&amp;q=db-0")
	omits(t, page, "Step00")
}
