package apiserver

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// fixedNodeAnnotations are the annotations that an update must not change, each with advice for the error message.
var fixedNodeAnnotations = []struct{ name, advice string }{
	{witness.Annotation, `to change a node's role, run "troupe leave" and join it with another token`},
	{liveness.LongestLeaseAnnotation, "it keeps at-most-once pods from running twice; set " + liveness.LeaseAnnotation + " instead"},
	{liveness.OtherSiteAnnotation, "the leader maintains it; set " + liveness.UnreachableAnnotation + " and " + liveness.LeaseAnnotation + " instead"},
}

// checkNodeAnnotations validates a Node's failure timeouts, and protects its role and the record of
// its lease. It covers the status subresource, through which annotations can change too.
func checkNodeAnnotations(req kadmission.Attributes) error {
	updated, ok := req.GetObject().(*core.Node)
	if !ok {
		return nil
	}
	var old map[string]string
	if stored, ok := req.GetOldObject().(*core.Node); ok && stored != nil {
		old = stored.Annotations
		for _, a := range fixedNodeAnnotations {
			if old[a.name] != updated.Annotations[a.name] {
				return kadmission.NewForbidden(req, fmt.Errorf("the annotation %s cannot be changed: %s", a.name, a.advice))
			}
		}
	}
	switch {
	case !liveness.TimeoutsChanged(old, updated.Annotations):
		return nil
	case strings.HasPrefix(userName(req.GetUserInfo()), pki.NodeUserPrefix):
		return kadmission.NewForbidden(req, errors.New("a node cannot set failure timeouts: ask an administrator"))
	case req.GetSubresource() != "":
		return kadmission.NewForbidden(req, errors.New("failure timeouts cannot be set through a subresource: update the Node itself"))
	}
	if errs := liveness.ValidateTimeouts(old, updated.Annotations); len(errs) > 0 {
		return apierrors.NewInvalid(core.Kind("Node"), req.GetName(), errs)
	}
	return nil
}

// protectNodeWithLongLease protects at-most-once pods, which run only while their node holds a lease from the leader. After a Node
// is deleted, they are replaced only once the cluster's longest lease has expired. An upgrade can extend a node's lease
// beyond that time, so deleting such a Node is rejected.
func (a admission) protectNodeWithLongLease(req kadmission.Attributes) error {
	stored, ok := req.GetOldObject().(*core.Node)
	if !ok || stored == nil || stored.Annotations[liveness.LeaseEnded] != "" {
		return nil
	}
	outOfService := slices.ContainsFunc(stored.Spec.Taints, func(t core.Taint) bool { return t.Key == corev1.TaintNodeOutOfService })
	lease := liveness.LongestLease(&corev1.Node{ObjectMeta: stored.ObjectMeta})
	if outOfService || lease <= features.LongestLease(a.store.Hub()) {
		return nil
	}
	return kadmission.NewForbidden(req, fmt.Errorf("because of an upgrade, the node holds a lease of up to %s for at-most-once pods: try again after that time, or add the taint %s if the node is off",
		lease, corev1.TaintNodeOutOfService))
}

// keepOffWitnesses rejects a new pod or a binding that names a witness: a server that votes but runs no workloads.
func (a admission) keepOffWitnesses(req kadmission.Attributes) error {
	var name string
	switch o := req.GetObject().(type) {
	case *core.Pod:
		name = o.Spec.NodeName
	case *core.Binding:
		name = o.Target.Name
	}
	if name == "" || req.GetOperation() != kadmission.Create {
		return nil
	}
	node := journal.GetOrSkip[*corev1.Node](a.store.Hub(), "", name) // if its Node is unreadable, a witness rejects the pod itself
	if witness.Is(node) {
		return kadmission.NewForbidden(req, fmt.Errorf("node %s is a witness, which runs no pods: choose another node", name))
	}
	return nil
}
