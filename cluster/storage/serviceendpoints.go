package storage

import (
	"context"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/apiserver/pkg/registry/generic/registry"
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/apiserver/pkg/util/dryrun"
	"k8s.io/kubernetes/pkg/apis/core"
)

// deletingEndpoints makes the deletion of a Service also delete the Endpoints of the same name. Kubernetes leaves
// that to its endpoints controller, but a Service's actor stops with the Service.
func deletingEndpoints(endpoints rest.GracefulDeleter, next registry.AfterDeleteFunc) registry.AfterDeleteFunc {
	return func(o runtime.Object, options *metav1.DeleteOptions) {
		defer next(o, options)
		if dryrun.IsDryRun(options.DryRun) {
			return
		}
		service := o.(*core.Service)
		ctx := request.WithNamespace(context.Background(), service.Namespace)
		_, _, err := endpoints.Delete(ctx, service.Name, rest.ValidateAllObjectFunc, &metav1.DeleteOptions{})
		if err != nil && !apierrors.IsNotFound(err) {
			utilruntime.HandleErrorWithContext(ctx, err, "cannot delete the Endpoints of a deleted Service", "namespace", service.Namespace, "name", service.Name)
		}
	}
}
