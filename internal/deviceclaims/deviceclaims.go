// Package deviceclaims names the resources of dynamic resource allocation (DRA), and the index terms that lead from a
// ResourceClaim or its template to the pods that use it.
package deviceclaims

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/dynamic-resource-allocation/resourceclaim"
)

// The resources of the group resource.k8s.io.
const (
	Classes    = "deviceclasses.resource.k8s.io"
	TaintRules = "devicetaintrules.resource.k8s.io"
	Claims     = "resourceclaims.resource.k8s.io"
	Templates  = "resourceclaimtemplates.resource.k8s.io"
	Slices     = "resourceslices.resource.k8s.io"
)

// ClaimTerm returns the index term for the pods that use the ResourceClaim NAMESPACE/NAME.
func ClaimTerm(claim string) string { return "resourceclaim=" + claim }

// TemplateTerm returns the index term for the pods that use the ResourceClaimTemplate NAMESPACE/NAME.
func TemplateTerm(template string) string { return "resourceclaimtemplate=" + template }

// Terms returns the index terms of a pod's ResourceClaims and templates.
func Terms(pod *corev1.Pod) (terms []string) {
	for _, ref := range pod.Spec.ResourceClaims {
		if template := ref.ResourceClaimTemplateName; template != nil {
			terms = append(terms, TemplateTerm(pod.Namespace+"/"+*template))
		}
		if name, _, err := resourceclaim.Name(pod, &ref); err == nil && name != nil { // fails until a template's claim exists
			terms = append(terms, ClaimTerm(pod.Namespace+"/"+*name))
		}
	}
	slices.Sort(terms)
	return slices.Compact(terms)
}
