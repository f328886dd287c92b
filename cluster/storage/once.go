package storage

import (
	"context"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/api"
)

// once is Kubernetes' strategy of deleting pods, but that one which may run on
// one machine alone is there until its machine says that it has ended: also where
// it has no grace. Who asks for none himself (--force) takes it upon him.
type once struct{ rest.RESTDeleteStrategy }

// CheckGracefulDelete implements [rest.RESTGracefulDeleteStrategy].
func (o once) CheckGracefulDelete(ctx context.Context, object runtime.Object, options *metav1.DeleteOptions) bool {
	asked := options != nil && options.GracePeriodSeconds != nil
	graceful := o.RESTDeleteStrategy.(rest.RESTGracefulDeleteStrategy).CheckGracefulDelete(ctx, object, options)
	p, ok := object.(*core.Pod)
	if !graceful || asked || !ok || *options.GracePeriodSeconds > 0 {
		return graceful
	}
	runs := p.Spec.NodeName != "" && p.Status.Phase != core.PodSucceeded && p.Status.Phase != core.PodFailed
	if runs && p.Annotations[api.AtMostOnceAnnotation] == "true" {
		options.GracePeriodSeconds = new(int64(1))
	}
	return graceful
}
