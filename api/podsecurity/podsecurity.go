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

// Cluster is what a verdict depends on beside the request.
type Cluster interface {
	admission.NamespaceGetter
	admission.PodLister // is asked when a namespace asks for more than before
}

// Verdict is what becomes of a request.
type Verdict struct {
	Warnings []string
	Audit    string // what the namespace wants to be noted; "" if nothing
	Err      error  // why the request is refused
}

// Concerns tells whether requests for a resource are judged at all.
func Concerns(r api.Attributes) bool {
	what := r.GetResource().GroupResource()
	return what == corev1.Resource("namespaces") || rules.PodSpecExtractor.HasPodSpec(what)
}

// Judge looks at a request for a namespace, a pod or a controller of pods, whose
// objects are v1.
func Judge(ctx context.Context, c Cluster, r api.Attributes) Verdict {
	a := rules // a copy
	a.NamespaceGetter, a.PodLister = c, c
	answer := a.Validate(ctx, r)
	v := Verdict{Warnings: answer.Warnings, Audit: answer.AuditAnnotations[api.AuditViolationsAnnotationKey]}
	if !answer.Allowed {
		v.Err = &apierrors.StatusError{ErrStatus: *answer.Result.DeepCopy()}
	}
	return v
}

// MayCreate says why a controller must not make a pod in its namespace.
func MayCreate(in *corev1.Namespace, p *corev1.Pod) error {
	name := cmp.Or(p.Name, p.GenerateName)
	return Judge(context.Background(), alone{in}, &api.AttributesRecord{
		Name: name, Namespace: p.Namespace, Operation: admissionv1.Create, Object: p,
		Kind: corev1.SchemeGroupVersion.WithKind("Pod"), Resource: corev1.SchemeGroupVersion.WithResource("pods"),
	}).Err
}

// alone is a namespace whose pods are not asked for.
type alone struct{ namespace *corev1.Namespace }

// GetNamespace implements [admission.NamespaceGetter].
func (a alone) GetNamespace(context.Context, string) (*corev1.Namespace, error) {
	return a.namespace, nil
}

// ListPods implements [admission.PodLister].
func (alone) ListPods(context.Context, string) ([]*corev1.Pod, error) { return nil, nil }

var rules = func() admission.Admission {
	config, err := load.LoadFromData(nil)
	if err != nil {
		panic(fmt.Errorf("defaults of Pod Security: %w", err))
	}
	checks, err := policy.NewEvaluator(policy.DefaultChecks(), nil)
	if err != nil {
		panic(fmt.Errorf("checks of Pod Security: %w", err))
	}
	a := admission.Admission{Configuration: config, Evaluator: checks, Metrics: unmeasured{}}
	if err := a.CompleteConfiguration(); err != nil {
		panic(fmt.Errorf("defaults of Pod Security: %w", err))
	}
	return a
}()

// unmeasured counts nothing.
type unmeasured struct{}

func (unmeasured) RecordEvaluation(metrics.Decision, api.LevelVersion, metrics.Mode, api.Attributes) {
}
func (unmeasured) RecordExemption(api.Attributes)   {}
func (unmeasured) RecordError(bool, api.Attributes) {}
