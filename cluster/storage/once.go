package storage

import (
	"context"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/api"
)

// atMostOnceStrategy wraps Kubernetes' delete strategy for pods. An at-most-once pod must never run on two nodes,
// so its object is kept until its node confirms that it has stopped, even if the pod's grace period is 0. A client
// that explicitly requests 0 (--force) overrides this at its own risk.
type atMostOnceStrategy struct{ rest.RESTDeleteStrategy }

// CheckGracefulDelete implements [rest.RESTGracefulDeleteStrategy].
func (o atMostOnceStrategy) CheckGracefulDelete(ctx context.Context, object runtime.Object, options *metav1.DeleteOptions) bool {
	explicitGrace := options != nil && options.GracePeriodSeconds != nil
	// If the deletion is graceful, this call fills in options.GracePeriodSeconds.
	graceful := o.RESTDeleteStrategy.(rest.RESTGracefulDeleteStrategy).CheckGracefulDelete(ctx, object, options)
	p, ok := object.(*core.Pod)
	if !graceful || explicitGrace || !ok || *options.GracePeriodSeconds > 0 {
		return graceful
	}
	mayBeRunning := p.Spec.NodeName != "" && p.Status.Phase != core.PodSucceeded && p.Status.Phase != core.PodFailed
	if mayBeRunning && p.Annotations[api.AtMostOnceAnnotation] == "true" {
		options.GracePeriodSeconds = new(int64(1)) // any positive period leaves the final deletion to the node
	}
	return graceful
}
