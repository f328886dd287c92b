package apiserver

import (
	"context"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/audit"
	"k8s.io/apiserver/pkg/warning"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/api/podsecurity"
)

// secure holds o, which the request writes, to the Pod Security labels of its
// namespace. in is that namespace, if it is known.
func (a admission) secure(ctx context.Context, req kadmission.Attributes, o api.Object, in *corev1.Namespace) error {
	r := judged{req, o}
	if !podsecurity.Concerns(r) {
		return nil
	}
	v := podsecurity.Judge(ctx, tenants{a, in}, r)
	for _, w := range v.Warnings {
		warning.AddWarning(ctx, "", w)
	}
	if v.Audit != "" { // in the agent's log too: there may be no audit log
		audit.AddAuditAnnotation(ctx, "pod-security.kubernetes.io/audit-violations", v.Audit)
		a.log.Info("Pod Security audit violation", "user", r.GetUserName(), "object", api.KeyOf(o), "violation", v.Audit)
	}
	return v.Err
}

// judged is a request as the rules read it: with objects of version 1.
type judged struct {
	kadmission.Attributes
	object api.Object
}

// GetOperation implements Pod Security's Attributes.
func (j judged) GetOperation() admissionv1.Operation {
	return admissionv1.Operation(j.Attributes.GetOperation())
}

// GetUserName implements Pod Security's Attributes.
func (j judged) GetUserName() string { return nameOf(j.GetUserInfo()) }

// GetObject implements Pod Security's Attributes.
func (j judged) GetObject() (runtime.Object, error) { return j.object, nil }

// GetOldObject implements Pod Security's Attributes.
func (j judged) GetOldObject() (runtime.Object, error) {
	old := api.KindOf(j.object).New()
	return old, kubescheme.Scheme.Convert(j.Attributes.GetOldObject(), old, nil)
}

// tenants are the namespaces and their pods as they stand.
type tenants struct {
	admission
	in *corev1.Namespace
}

// GetNamespace implements [podsecurity.Cluster].
func (t tenants) GetNamespace(ctx context.Context, name string) (*corev1.Namespace, error) {
	if t.in != nil {
		return t.in, nil
	}
	o, err := t.store.Get(ctx, api.Key{Resource: "namespaces", Name: name})
	if err != nil {
		return nil, err
	}
	return o.(*corev1.Namespace), nil
}

// ListPods implements [podsecurity.Cluster].
func (t tenants) ListPods(ctx context.Context, namespace string) ([]*corev1.Pod, error) {
	all, err := t.store.List(ctx, api.KindFor("pods"), namespace)
	pods := make([]*corev1.Pod, len(all))
	for i, o := range all {
		pods[i] = o.(*corev1.Pod)
	}
	return pods, err
}
