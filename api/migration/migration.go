// Package migration finds what works on another cluster, especially k3s, but has no effect or does
// harm on Troupe, although the API accepts it. The API server returns most findings as warnings. Each
// names the field, the consequence and the remedy.
package migration

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/api"
)

// Cluster is the state that the findings depend on.
type Cluster interface {
	// Get returns nil if the object does not exist.
	Get(api.Key) api.Object
	// Mentioning returns the objects of a resource whose stored form contains text.
	Mentioning(resource, text string) []api.Object
	// KindNamed returns nil for an unknown kind.
	KindNamed(schema.GroupKind) *api.Kind
}

// Warnings returns the findings about a created or updated object, which need not be valid.
func Warnings(c Cluster, o api.Object) []string {
	switch o := o.(type) {
	case *api.Custom:
		return customWarnings(c, o)
	case *corev1.ConfigMap:
		if o.Namespace == metav1.NamespaceSystem && o.Name == "coredns-custom" && !isInstalled(c, "coredns") {
			return []string{"Troupe has no CoreDNS, so this ConfigMap has no effect: set custom records and upstream resolvers in the agent's configuration (docs/apps/dns.md)"}
		}
	case *corev1.Node:
		return serviceLBWarnings(&o.ObjectMeta)
	case *corev1.Service:
		return serviceLBWarnings(&o.ObjectMeta)
	case *corev1.PersistentVolume:
		return volumeWarnings(o)
	case *corev1.PersistentVolumeClaim:
		if o.Spec.VolumeName == "" {
			return claimWarnings(c, "spec", &o.Spec)
		}
	case *storagev1.StorageClass:
		return provisionerWarnings(c, "provisioner", o)
	case *networkingv1.Ingress:
		return ingressWarnings(c, o)
	case *networkingv1.NetworkPolicy:
		return policyWarnings(c, o)
	case *networkingv1.IngressClass:
		return controllerWarnings(c, "spec.controller", o)
	}
	return workloadWarnings(c, o)
}

// serviceLBWarnings reports the labels and annotations of k3s' load balancer.
func serviceLBWarnings(meta *metav1.ObjectMeta) (found []string) {
	const prefix = "svccontroller.k3s.cattle.io/"
	for _, name := range []string{"enablelb", "lbpool"} {
		if _, set := meta.Labels[prefix+name]; set {
			found = append(found, fmt.Sprintf("metadata.labels[%s]: ignored by Troupe: a LoadBalancer Service is exposed on all ready nodes; "+
				"restrict its clients with loadBalancerSourceRanges, or give it one address with --address-pool", prefix+name))
		}
	}
	for _, name := range []string{"priorityclassname", "tolerations"} {
		if _, set := meta.Annotations[prefix+name]; set {
			found = append(found, fmt.Sprintf("metadata.annotations[%s]: ignored by Troupe: its load balancer has no pods; remove the annotation", prefix+name))
		}
	}
	return found
}

// isInstalled reports whether a Deployment or DaemonSet has a container of program, judging by the image's name.
// k3s' own packaged images do not count.
func isInstalled(c Cluster, program string) bool {
	return hasContainer(c, program, func(container corev1.Container) bool {
		name := imageName(container.Image)
		return strings.HasSuffix(name, program) && k3sImages[name] == ""
	})
}

// hasContainer reports whether a Deployment or DaemonSet that mentions text has a matching container.
func hasContainer(c Cluster, text string, matches func(corev1.Container) bool) bool {
	return slices.ContainsFunc(slices.Concat(c.Mentioning("deployments.apps", text), c.Mentioning("daemonsets.apps", text)), func(o api.Object) bool {
		spec, _ := api.PodSpecOf(o)
		return slices.ContainsFunc(spec.Containers, matches)
	})
}

// imageName returns the last element of an image's repository.
func imageName(image string) string {
	image, _, _ = strings.Cut(image, "@")
	name, _, _ := strings.Cut(image[strings.LastIndex(image, "/")+1:], ":")
	return name
}
