package rights

import (
	"errors"
	"slices"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// Token authorizes a node's request for a service account token. The token must be bound to a pod on that node,
// and the pod's volumes must request its audiences. An empty audience in a volume stands for apiAudiences.
func Token(o Objects, node, namespace string, spec authenticationv1.TokenRequestSpec, apiAudiences []string) error {
	ref := spec.BoundObjectRef
	boundToPod := ref != nil && ref.APIVersion == "v1" && ref.Kind == "Pod"
	if !boundToPod || ref.Name == "" || ref.UID == "" {
		return errors.New("a node can request only tokens that are bound to a pod by name and UID")
	}
	pod, err := journal.Get[*corev1.Pod](o, namespace, ref.Name)
	if err != nil {
		return err
	}
	if pod == nil || pod.UID != ref.UID || pod.Spec.NodeName != node {
		return errors.New("the pod is not bound to this node")
	}
	allowed := csiAudiences(o, pod)
	for _, v := range pod.Spec.Volumes {
		if v.Projected == nil {
			continue
		}
		for _, s := range v.Projected.Sources {
			if s.ServiceAccountToken != nil {
				allowed = append(allowed, s.ServiceAccountToken.Audience)
			}
		}
	}
	if slices.Contains(allowed, "") {
		allowed = append(allowed, apiAudiences...)
	}
	for _, wanted := range spec.Audiences {
		if !slices.Contains(allowed, wanted) {
			return errors.New("no volume of the pod requests a token for that audience")
		}
	}
	return nil
}
