package compose

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// usesStableAddressesAnnotation marks a proxy's workload that does not restart with backends that have a stable
// address. Only a new workload gets it, because that restart is a part of the pod template.
const usesStableAddressesAnnotation = "compose.troupe.sh/uses-stable-addresses"

// planStableAddresses adapts the plan to the stable addresses that the cluster can provide.
func (u *up) planStableAddresses(ctx context.Context) error {
	if err := u.fitStableAddressesToQuotas(ctx); err != nil {
		return err
	}
	supported := len(u.nodes) > 0 && !slices.ContainsFunc(u.nodes, ignoresAddressAnnotations)
	for _, s := range u.plan.Services {
		usesThem := supported
		if live := u.existing[keyOf(s.Workload)]; live != nil {
			usesThem = live.GetAnnotations()[usesStableAddressesAnnotation] != ""
		}
		for i, d := range s.DependsOn {
			if usesThem && d.RestartIsForAddress {
				setAnnotation(s.Workload, usesStableAddressesAnnotation, "true")
				s.DependsOn[i].Restart = !u.keepsAddress(d.Service)
			}
		}
	}
	return nil
}

func ignoresAddressAnnotations(node *corev1.Node) bool {
	const feature = "Troupe/stableAddresses"
	return clusternet.OfNode(node).NoServiceRules || !slices.Contains(node.Status.DeclaredFeatures, feature)
}

// keepsAddress reports whether the plan gives a service's name a stable address.
func (u *up) keepsAddress(service string) bool {
	return hasStableAddress(indexByKey(u.plan.Shared), service)
}

func hasStableAddress(objects map[key]*object, service string) bool {
	headless := objects[key{kindService, convert.Name(service)}]
	return headless != nil && objects[key{kindService, headless.GetAnnotations()[dockercompat.StableAddressAnnotation]}] != nil
}

// fitStableAddressesToQuotas omits the new stable addresses if their Services exceed a quota. The project runs without them.
func (u *up) fitStableAddressesToQuotas(ctx context.Context) error {
	added := filter(ofKind(u.plan.Objects(), kindService), func(o *object) bool { return u.existing[keyOf(o)] == nil })
	optional := filter(added, func(o *object) bool { return dockercompat.ForwardsAllPorts(decode[corev1.Service](o)) })
	if len(optional) == 0 {
		return nil
	}
	quotas, err := u.kube.CoreV1().ResourceQuotas(u.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return ignoreForbidden(err)
	}
	for _, quota := range quotas.Items {
		for _, name := range []corev1.ResourceName{corev1.ResourceServices, "count/services"} {
			free, limited := quota.Spec.Hard[name]
			free.Sub(quota.Status.Used[name])
			if missing := int64(len(added)) - free.Value(); limited && missing > 0 {
				u.warn("services change their IP address when their pod is replaced: to avoid that, raise %s in ResourceQuota %s by %d", name, quota.Name, missing)
				u.plan.Shared = filter(u.plan.Shared, func(o *object) bool { return !slices.Contains(optional, o) })
				return nil
			}
		}
	}
	return nil
}
