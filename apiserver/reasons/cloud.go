package reasons

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	cloudapi "k8s.io/cloud-provider/api"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/messages"
)

// cloudTimeout is how long a new node can wait for its cloud controller manager before that is a problem.
const cloudTimeout = 5 * time.Minute

func awaitsCloud(n *corev1.Node) bool {
	return slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == cloudapi.TaintExternalCloudProvider })
}

// refineCloudNode explains a node that no cloud controller manager has initialized yet.
func refineCloudNode(r *messages.Reason, n *corev1.Node, now time.Time) {
	if !awaitsCloud(n) {
		return
	}
	next := "install your cloud's controller, or read its log"
	if ip := n.Annotations[cloudapi.AnnotationAlphaProvidedIPAddr]; ip != "" {
		next += "; it must find the instance by the node's name or provider ID, and that instance must have the address " + ip
	}
	cause := why.Waiting("CloudNodeUninitialized", `stays until a cloud controller manager initializes the node: %s. If the node is not in that cloud, restart its agent without --cloud-provider and run "troupe taint nodes %s %s-"`,
		next, n.Name, cloudapi.TaintExternalCloudProvider)
	if now.Sub(n.CreationTimestamp.Time) > cloudTimeout {
		cause = why.Warn(cause)
	}
	cause = why.Of("taint "+cloudapi.TaintExternalCloudProvider, why.Since(cause, n.CreationTimestamp.Time, time.Time{}))
	addProblem(r, "CloudNodeUninitialized", "it is waiting for its cloud controller manager", cause)
}
