package apiserver

import (
	"context"
	"fmt"
	"slices"

	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/warning"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// admitIngress rejects an Ingress that would take a host from another namespace or exceed its
// namespace's limit, and warns about what the built-in ingress will not serve. It ignores other objects.
func (a admission) admitIngress(ctx context.Context, req kadmission.Attributes, o api.Object) error {
	ing, ok := o.(*networkingv1.Ingress)
	if !ok {
		return nil
	}
	if ing.CreationTimestamp.IsZero() {
		ing.CreationTimestamp = metav1.Now()
	}
	ing.CreationTimestamp = ing.CreationTimestamp.Rfc3339Copy() // as it is stored

	var host string
	var owner *networkingv1.Ingress
	var problems []ingress.Problem
	var refusal error
	a.ingresses.Read(func(state *journal.State, index *ingressapi.Index) {
		if !index.Serves(ing) {
			return
		}
		if refusal = index.CheckLimit(ing); refusal == nil {
			host, owner = index.Takeover(ing)
			refusal = checkGatewayHosts(state, index, ing)
			problems = slices.Concat(ingress.HostProblems(ing, index), ingress.AnnotationProblems(ing, index), ingress.PathProblems(ing))
		}
	})
	switch {
	case refusal != nil:
		return kadmission.NewForbidden(req, refusal)
	case owner == nil:
	case req.GetOperation() == kadmission.Create:
		// Creation times have whole seconds. Clients retry on this status, and the new Ingress is then the younger one.
		return apierrors.NewTooManyRequests(fmt.Sprintf("the Ingress %s/%s has only just claimed the host %s: try again", owner.Namespace, owner.Name, host), 1)
	default:
		return kadmission.NewForbidden(req, fmt.Errorf(
			"the host %s belongs to the Ingress %s/%s, and this older Ingress would take it over: choose another host, or have the owner share it with the annotation %s and create a new Ingress",
			host, owner.Namespace, owner.Name, ingressapi.ShareAnnotation))
	}
	for _, p := range problems {
		warning.AddWarning(ctx, "", p.Message.String())
	}
	return nil
}
