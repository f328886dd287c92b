package connection

import (
	"context"

	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	authorizationclient "k8s.io/client-go/kubernetes/typed/authorization/v1"
)

// Restricted reports whether the user is not a cluster administrator. Such a user cannot query the
// nodes' agents, so trace, top and volume ls request only what RBAC authorizes per object.
func (a *Agent) Restricted(ctx context.Context) (bool, error) {
	config, err := a.ToRESTConfig()
	if err != nil {
		return false, err
	}
	client, err := authorizationclient.NewForConfig(config)
	if err != nil {
		return false, err
	}
	review, err := client.SelfSubjectAccessReviews().Create(ctx, &authorizationv1.SelfSubjectAccessReview{
		Spec: authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &authorizationv1.ResourceAttributes{Verb: "*", Group: "*", Resource: "*"}},
	}, metav1.CreateOptions{})
	if err != nil {
		return false, err
	}
	return !review.Status.Allowed, nil
}
