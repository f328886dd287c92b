// Package podsecurity implements Pod Security Admission with Kubernetes' own checks. It reads
// the namespace labels pod-security.kubernetes.io/enforce, warn and audit, and their versions.
// A namespace without these labels allows every pod. There are no exemptions.
package podsecurity

import (
	"cmp"
	"context"
	"fmt"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/pod-security-admission/admission"
	"k8s.io/pod-security-admission/admission/api/load"
	"k8s.io/pod-security-admission/api"
	"k8s.io/pod-security-admission/metrics"
	"k8s.io/pod-security-admission/policy"
)

// Cluster provides the namespaces and pods that the checks read.
type Cluster interface {
	admission.NamespaceGetter
	admission.PodLister // used when a namespace's policy is tightened
}

// Verdict is the result of checking a request.
type Verdict struct {
	Warnings []string
	Audit    string // the violations of the namespace's audit level, if any
	Err      error  // why the request is refused
}

// Concerns reports whether Pod Security applies to the request's resource.
func Concerns(r api.Attributes) bool {
	resource := r.GetResource().GroupResource()
	return resource == corev1.Resource("namespaces") || baseAdmission.PodSpecExtractor.HasPodSpec(resource)
}

// Judge checks a request for a namespace, pod or workload. The request's objects must be in version v1.
func Judge(ctx context.Context, c Cluster, r api.Attributes) Verdict {
	a := baseAdmission // a copy
	a.NamespaceGetter, a.PodLister = c, c
	response := a.Validate(ctx, r)
	v := Verdict{Warnings: response.Warnings, Audit: response.AuditAnnotations[api.AuditViolationsAnnotationKey]}
	if !response.Allowed {
		v.Err = &apierrors.StatusError{ErrStatus: *response.Result.DeepCopy()}
	}
	return v
}

// MayCreate returns an error if the namespace's policy forbids a pod that a controller wants to create.
func MayCreate(namespace *corev1.Namespace, p *corev1.Pod) error {
	name := cmp.Or(p.Name, p.GenerateName)
	return Judge(context.Background(), singleNamespace{namespace}, &api.AttributesRecord{
		Name: name, Namespace: p.Namespace, Operation: admissionv1.Create, Object: p,
		Kind: corev1.SchemeGroupVersion.WithKind("Pod"), Resource: corev1.SchemeGroupVersion.WithResource("pods"),
	}).Err
}

// singleNamespace is a [Cluster] with one namespace and no pods.
type singleNamespace struct{ namespace *corev1.Namespace }

// GetNamespace implements [admission.NamespaceGetter].
func (a singleNamespace) GetNamespace(context.Context, string) (*corev1.Namespace, error) {
	return a.namespace, nil
}

// ListPods implements [admission.PodLister].
func (singleNamespace) ListPods(context.Context, string) ([]*corev1.Pod, error) { return nil, nil }

// baseAdmission is Kubernetes' admission logic with its default configuration, not yet bound to a [Cluster].
var baseAdmission = func() admission.Admission {
	config, err := load.LoadFromData(nil)
	if err != nil {
		panic(fmt.Errorf("defaults of Pod Security: %w", err))
	}
	checks, err := policy.NewEvaluator(policy.DefaultChecks(), nil)
	if err != nil {
		panic(fmt.Errorf("checks of Pod Security: %w", err))
	}
	a := admission.Admission{Configuration: config, Evaluator: checks, Metrics: noMetrics{}}
	if err := a.CompleteConfiguration(); err != nil {
		panic(fmt.Errorf("defaults of Pod Security: %w", err))
	}
	return a
}()

// noMetrics discards Pod Security's metrics.
type noMetrics struct{}

func (noMetrics) RecordEvaluation(metrics.Decision, api.LevelVersion, metrics.Mode, api.Attributes) {
}
func (noMetrics) RecordExemption(api.Attributes)   {}
func (noMetrics) RecordError(bool, api.Attributes) {}
