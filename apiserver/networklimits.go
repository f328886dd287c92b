package apiserver

import (
	"context"
	"reflect"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/kubernetes/pkg/apis/autoscaling"

	"github.com/troupe-sh/troupe/actors/control/registry"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubescheme"
)

// checkNetworkLimits applies the namespace's network limits to a dry run, which does not reach the registry.
func (a admission) checkNetworkLimits(ctx context.Context, req kadmission.Attributes) error {
	kind := api.KindFor(req.GetResource().GroupResource().String())
	writes := req.GetOperation() == kadmission.Create || req.GetOperation() == kadmission.Update
	if kind == nil || !kind.Namespaced || !writes {
		return nil
	}
	o, err := a.objectToStore(ctx, kind, req)
	if o == nil || err != nil {
		return err
	}
	if _, err := a.store.State(ctx); err != nil { // brings the replica up to date
		return err
	}
	return registry.CheckNetworkLimits(a.store.Hub(), kind.Key(req.GetNamespace(), o.GetName()), o)
}

// objectToStore returns the object that req would write. It is nil for subresources that cannot affect the limits.
func (a admission) objectToStore(ctx context.Context, kind *api.Kind, req kadmission.Attributes) (api.Object, error) {
	if scale, ok := req.GetObject().(*autoscaling.Scale); ok {
		stored, err := a.store.Get(ctx, kind.Key(req.GetNamespace(), req.GetName()))
		if err != nil {
			return nil, err
		}
		workload := api.Shallow(stored)
		reflect.ValueOf(workload).Elem().FieldByName("Spec").FieldByName("Replicas").Set(reflect.ValueOf(&scale.Spec.Replicas))
		return workload, nil
	}
	if req.GetSubresource() != "" && req.GetSubresource() != "status" {
		return nil, nil
	}
	o := kind.New()
	if err := kubescheme.Scheme.Convert(req.GetObject(), o, nil); err != nil {
		return nil, apierrors.NewInternalError(err)
	}
	return o, nil
}
