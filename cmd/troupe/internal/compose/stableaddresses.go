package compose

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// usesStableAddressesAnnotation marks a proxy's workload that does not restart with backends that have a stable
// address. Only a new workload gets it, because that restart is a part of the pod template.
const usesStableAddressesAnnotation = "compose.troupe.sh/uses-stable-addresses"

// omitProxyRestarts keeps a proxy running when a backend with a stable address is replaced.
// [up.postponeAddressChanges] must have run for the backends.
func (u *up) omitProxyRestarts(s *convert.Service) {
	usesStableAddresses := len(u.nodes) > 0 && !slices.ContainsFunc(u.nodes, ignoresAddressAnnotations)
	if live := u.existing[keyOf(s.Workload)]; live != nil {
		usesStableAddresses = hasAnnotation(live, usesStableAddressesAnnotation)
	}
	for i, d := range s.DependsOn {
		if usesStableAddresses && d.RestartIsForAddress {
			setAnnotation(s.Workload, usesStableAddressesAnnotation, "true")
			s.DependsOn[i].Restart = !u.keepsAddress(d.Service)
		}
	}
}

// postponeAddressChanges is for a service of an earlier version that keeps its pods. An allow list can depend on
// the address that its name resolves to, or on the addresses that it sees at its published ports.
func (u *up) postponeAddressChanges(s *convert.Service) {
	if !hasStableAddress(u.existing, s.Name) {
		u.omitStableAddress(s.Workload.GetName())
	}
	for _, o := range filter(s.Objects, u.startsShowingClients) {
		removeAnnotation(o, dockercompat.ClientAddressAnnotation)
		removeAnnotation(o, dockercompat.UnreadyFallbackAnnotation)
	}
}

// warnOfAllowLists reports the changes that [up.postponeAddressChanges] no longer postpones.
func (u *up) warnOfAllowLists(s convert.Service) {
	existed := u.existing[keyOf(s.Workload)] != nil
	if existed && !hasStableAddress(u.existing, s.Name) && u.keepsAddress(s.Name) {
		u.warn("service %q gets a stable IP address, but connects from its pod's: if an allow list names the service, set x-troupe.stable_ip: false", s.Name)
	}
	if slices.ContainsFunc(s.Objects, u.startsShowingClients) {
		u.warn("service %q now sees its clients' addresses at published ports: if it allows only a node's address, add theirs", s.Name)
	}
}

func (u *up) startsShowingClients(planned *object) bool {
	live := u.existing[keyOf(planned)]
	return live != nil && !showsClients(live) && showsClients(planned)
}

func showsClients(service *object) bool {
	return hasAnnotation(service, dockercompat.ClientAddressAnnotation)
}

func hasAnnotation(o *object, name string) bool { return o.GetAnnotations()[name] != "" }

func removeAnnotation(o *object, name string) {
	unstructured.RemoveNestedField(o.Object, "metadata", "annotations", name)
}

func (u *up) omitStableAddress(workload string) {
	u.plan.Shared = filter(u.plan.Shared, func(o *object) bool { return serviceOf(o) != workload || !isStableAddress(o) })
	if headless := indexByKey(u.plan.Shared)[key{kindService, workload}]; headless != nil {
		removeAnnotation(headless, dockercompat.StableAddressAnnotation)
	}
}

func isStableAddress(o *object) bool { return hasAnnotation(o, dockercompat.AllPortsAnnotation) }

func ignoresAddressAnnotations(node *corev1.Node) bool {
	const feature = "Troupe/stableAddresses"
	return clusternet.OfNode(node).NoServiceRules || !slices.Contains(node.Status.DeclaredFeatures, feature)
}

// keepsAddress reports whether a service's name has a stable address after this command.
func (u *up) keepsAddress(service string) bool {
	if !u.isPlanned(service) {
		return hasStableAddress(u.existing, service)
	}
	return hasStableAddress(indexByKey(u.plan.Shared), service)
}

func hasStableAddress(objects map[key]*object, service string) bool {
	headless := objects[key{kindService, convert.Name(service)}]
	return headless != nil && objects[key{kindService, headless.GetAnnotations()[dockercompat.StableAddressAnnotation]}] != nil
}

// planStableAddresses omits the new stable addresses if their Services exceed a quota. The project runs without them.
func (u *up) planStableAddresses(ctx context.Context) error {
	added := filter(ofKind(u.plan.Objects(), kindService), func(o *object) bool { return u.existing[keyOf(o)] == nil })
	optional := filter(added, isStableAddress)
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
				for _, o := range optional {
					u.omitStableAddress(serviceOf(o))
				}
				return nil
			}
		}
	}
	return nil
}
