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
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/kubernetes/pkg/apis/core/validation"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubescheme"
)

// Prepare treats o like a client's create request: it applies defaults, resets the fields that clients cannot set,
// and runs Kubernetes' validation. It returns a new object. The storage layer later assigns the UID, creationTimestamp
// and generated name.
func Prepare(o api.Object) (api.Object, error) {
	kind := api.KindOf(o)
	if kind == nil {
		return nil, fmt.Errorf("prepare %T: no such kind", o)
	}
	strategy := strategies[kind]
	if strategy == nil {
		return nil, fmt.Errorf("prepare %s: the kind has no create strategy; add it to package api/strategy", api.KeyOf(o))
	}
	defaulted := o.DeepCopyObject().(api.Object)
	generate := defaulted.GetName() == "" && defaulted.GetGenerateName() != ""
	if generate {
		defaulted.SetName(api.GeneratedName(defaulted.GetGenerateName(), "00000")) // a placeholder for validation
	}
	kubescheme.Scheme.Default(defaulted)
	internal, err := kubescheme.Scheme.UnsafeConvertToVersion(defaulted, runtime.InternalGroupVersioner)
	if err != nil {
		return nil, fmt.Errorf("prepare %s: %w", api.KeyOf(o), err)
	}
	ctx := genericapirequest.WithNamespace(context.Background(), o.GetNamespace())
	ctx = genericapirequest.WithRequestInfo(ctx, &genericapirequest.RequestInfo{
		APIGroup: kind.Group, APIVersion: kind.Version, Resource: kind.Resource, Namespace: o.GetNamespace(),
	}) // some validations read the RequestInfo
	strategy.PrepareForCreate(ctx, internal)
	if errs := rest.ValidateCreate(ctx, internal, strategy); len(errs) > 0 {
		return nil, apierrors.NewInvalid(kind.GroupKind(), cmp.Or(o.GetName(), o.GetGenerateName()), errs)
	}
	strategy.Canonicalize(internal)
	out := kind.New()
	if err := kubescheme.Scheme.Convert(internal, out, nil); err != nil {
		return nil, fmt.Errorf("prepare %s: %w", api.KeyOf(o), err)
	}
	if generate {
		out.SetName("")
	}
	out.GetObjectKind().SetGroupVersionKind(kind.GroupVersionKind)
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
		const isPrefix = true
		if len(validation.ValidatePodName(p.GenerateName, isPrefix)) > 0 {
			p.GenerateName = owner.Name // the dash would make the name too long or invalid
		}
	}
	kubescheme.Scheme.Default(p)
	return p
}
