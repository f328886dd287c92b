package apiserver

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/warning"
	"k8s.io/kubernetes/pkg/apis/networking"

	"github.com/troupe-sh/troupe/actors/control/composenetworks"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/composenet"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// joinComposeNetworks authorizes the networks of a Compose service's NetworkPolicy, and records them in it.
// It must be the last mutation, because the controller trusts that record.
func (a admission) joinComposeNetworks(ctx context.Context, req kadmission.Attributes) error {
	internal, ok := req.GetObject().(*networking.NetworkPolicy)
	if !ok {
		return nil
	}
	policy := &networkingv1.NetworkPolicy{}
	if err := kubescheme.Scheme.Convert(internal, policy, nil); err != nil {
		return apierrors.NewInternalError(err)
	}
	if !composenet.Joins(policy) {
		return nil
	}
	state, err := a.store.State(ctx) // a stale replica could miss the network's owner
	if err != nil {
		return err
	}
	can := a.permissions(ctx, req)
	policy.Namespace = req.GetNamespace()
	admitted, err := composenetworks.Read(state).Admit(policy, composenet.Client{
		User: userName(req.GetUserInfo()),
		CanEdit: func(namespace string) bool {
			return can("create", "pods", namespace) && can("create", api.NetworkPolicies, namespace)
		},
		Warn: func(message string) { warning.AddWarning(ctx, "", message) },
		Aliases: func(namespace, name string) []string {
			if service := journal.GetOrSkip[*corev1.Service](state, namespace, name); service != nil {
				return dockercompat.Aliases(service.Annotations)
			}
			return nil
		},
	})
	if err != nil {
		return kadmission.NewForbidden(req, err)
	}
	return kubescheme.Scheme.Convert(admitted, internal, nil)
}
