package strategy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	genericapirequest "k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/kubernetes/pkg/apis/core/validation"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubescheme"
)

// Prepare treats o like a client's create request: it applies defaults, resets the fields that clients cannot set,
// and runs Kubernetes' validation. It returns a new object. The registry later assigns the UID, creationTimestamp
// and generated name.
func Prepare(o api.Object) (api.Object, error) {
	k := api.KindOf(o)
	if k == nil {
		return nil, fmt.Errorf("prepare %T: no such kind", o)
	}
	strategy := strategies[k]
	if strategy == nil {
		return nil, fmt.Errorf("prepare %s: the kind has no create strategy; add it to package api/strategy", api.KeyOf(o))
	}
	c := o.DeepCopyObject().(api.Object)
	generate := c.GetName() == "" && c.GetGenerateName() != ""
	if generate {
		c.SetName(api.GeneratedName(c.GetGenerateName(), "00000")) // a placeholder for validation
	}
	kubescheme.Scheme.Default(c)
	in, err := kubescheme.Scheme.UnsafeConvertToVersion(c, runtime.InternalGroupVersioner)
	if err != nil {
		return nil, fmt.Errorf("prepare %s: %w", api.KeyOf(o), err)
	}
	ctx := genericapirequest.WithRequestInfo(genericapirequest.WithNamespace(context.Background(), o.GetNamespace()), &genericapirequest.RequestInfo{
		APIGroup: k.Group, APIVersion: k.Version, Resource: k.Resource, Namespace: o.GetNamespace(),
	}) // some validations read the RequestInfo
	strategy.PrepareForCreate(ctx, in)
	if errs := strategy.Validate(ctx, in); len(errs) > 0 {
		return nil, apierrors.NewInvalid(k.GroupKind(), cmp.Or(o.GetName(), o.GetGenerateName()), errs)
	}
	strategy.Canonicalize(in)
	out := k.New()
	if err := kubescheme.Scheme.Convert(in, out, nil); err != nil {
		return nil, fmt.Errorf("prepare %s: %w", api.KeyOf(o), err)
	}
	if generate {
		out.SetName("")
	}
	out.GetObjectKind().SetGroupVersionKind(k.GroupVersionKind)
	return out, nil
}

// PodFromTemplate returns the pod that a controller submits for admission: defaulted, but not
// validated. With an owner, its generateName derives from the owner's name. Without one, the
// template's name or generateName is used.
func PodFromTemplate(namespace string, t *corev1.PodTemplateSpec, owner *metav1.OwnerReference) *corev1.Pod {
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace:    namespace,
			Name:         t.Name,
			GenerateName: t.GenerateName,
			Labels:       maps.Clone(t.Labels),
			Annotations:  maps.Clone(t.Annotations),
			Finalizers:   slices.Clone(t.Finalizers),
		},
		Spec: *t.Spec.DeepCopy(),
	}
	if owner != nil {
		p.OwnerReferences = []metav1.OwnerReference{*owner}
		p.Name, p.GenerateName = "", owner.Name+"-"
		if len(validation.ValidatePodName(p.GenerateName, true)) > 0 {
			p.GenerateName = owner.Name // the dash would make the name too long or invalid
		}
	}
	kubescheme.Scheme.Default(p)
	return p
}
