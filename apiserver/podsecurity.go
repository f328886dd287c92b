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
	"github.com/troupe-sh/troupe/cluster/storage"
)

// checkPodSecurity checks the request's object o against the Pod Security labels of its namespace. ns is that
// namespace, or nil if it has not been read.
func (a admission) checkPodSecurity(ctx context.Context, req kadmission.Attributes, o api.Object, ns *corev1.Namespace) error {
	r := podSecurityRequest{req, o}
	if !podsecurity.Concerns(r) {
		return nil
	}
	verdict := podsecurity.Judge(ctx, podSecurityCluster{a, ns}, r)
	for _, w := range verdict.Warnings {
		warning.AddWarning(ctx, "", w)
	}
	if verdict.Audit != "" { // in the agent's log too: there may be no audit log
		audit.AddAuditAnnotation(ctx, "pod-security.kubernetes.io/audit-violations", verdict.Audit)
		a.log.Info("Pod Security audit violation", "user", r.GetUserName(), "object", api.KeyOf(o), "violation", verdict.Audit)
	}
	return verdict.Err
}

// podSecurityRequest adapts a request for Pod Security, which needs v1 objects.
type podSecurityRequest struct {
	kadmission.Attributes
	object api.Object
}

// GetOperation implements Pod Security's Attributes.
func (j podSecurityRequest) GetOperation() admissionv1.Operation {
	return admissionv1.Operation(j.Attributes.GetOperation())
}

// GetUserName implements Pod Security's Attributes.
func (j podSecurityRequest) GetUserName() string { return userName(j.GetUserInfo()) }

// GetObject implements Pod Security's Attributes.
func (j podSecurityRequest) GetObject() (runtime.Object, error) { return j.object, nil }

// GetOldObject implements Pod Security's Attributes.
func (j podSecurityRequest) GetOldObject() (runtime.Object, error) {
	old := api.KindOf(j.object).New()
	return old, kubescheme.Scheme.Convert(j.Attributes.GetOldObject(), old, nil)
}

// podSecurityCluster reads namespaces and pods from the store.
type podSecurityCluster struct {
	admission
	namespace *corev1.Namespace
}

// GetNamespace implements [podsecurity.Cluster].
func (t podSecurityCluster) GetNamespace(ctx context.Context, name string) (*corev1.Namespace, error) {
	if t.namespace != nil {
		return t.namespace, nil
	}
	return storage.Get[*corev1.Namespace](ctx, t.store, "", name)
}

// ListPods implements [podsecurity.Cluster].
func (t podSecurityCluster) ListPods(ctx context.Context, namespace string) ([]*corev1.Pod, error) {
	all, err := t.store.List(ctx, api.KindFor("pods"), namespace)
	pods := make([]*corev1.Pod, len(all))
	for i, o := range all {
		pods[i] = o.(*corev1.Pod)
	}
	return pods, err
}
