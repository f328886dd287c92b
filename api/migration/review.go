package migration

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
)

// Network has the settings of a cluster whose defaults differ from k3s'.
type Network struct {
	Ranges  api.Ranges
	APIPort int32
}

// Review returns further findings about a valid object, for "troupe check". The API server does not send them,
// because they assume that c has all objects, and that those come from k3s.
func Review(c Cluster, n Network, o api.Object) []string {
	found := addressWarnings(c, n.Ranges, o)
	switch o := o.(type) {
	case *corev1.Service:
		return append(found, balancerClassWarnings(c, o)...)
	case *networkingv1.NetworkPolicy:
		return append(found, apiPortWarnings(o, n.APIPort)...)
	}
	return found
}

// balancerClassWarnings reports a Service for a load balancer that is not installed.
func balancerClassWarnings(c Cluster, svc *corev1.Service) []string {
	class := ptr.Deref(svc.Spec.LoadBalancerClass, "")
	if class == "" {
		return nil
	}
	// A class starts with its project's name, as in metallb.io/metallb, kube-vip.io/kube-vip-class and io.cilium/node.
	domain, _, _ := strings.Cut(class, "/")
	project, _, _ := strings.Cut(strings.TrimPrefix(domain, "io."), ".")
	if hasContainer(c, project, func(container corev1.Container) bool {
		setsClass := slices.ContainsFunc(container.Args, func(arg string) bool { return strings.HasSuffix(arg, "class="+class) })
		return setsClass || strings.Contains(container.Image, project)
	}) {
		return nil
	}
	return []string{fmt.Sprintf("spec.loadBalancerClass: the Service gets no address until a load balancer for the class %q is installed: install it, or remove the field to use the built-in one", class)}
}

// FSGroupEffect is the consequence of fsGroup for data from k3s, and the remedy.
const FSGroupEffect = "Troupe makes every imported file group-writable, which PostgreSQL and SSH refuse: remove fsGroup if the files already have the right owner"

// IgnoredFSGroup reports whether k3s left the files of a PVC alone although a pod had fsGroup. That depends on the
// type of its PersistentVolume. If c lacks that, the result is not certain.
func IgnoredFSGroup(c Cluster, claim *corev1.PersistentVolumeClaim) (ignored, certain bool) {
	if isInstalled(c, localPathProgram) { // the volumes keep their type
		return false, true
	}
	pv, ok := c.Get(api.Key{Resource: api.Volumes, Name: claim.Spec.VolumeName}).(*corev1.PersistentVolume)
	if !ok {
		return storagehelpers.GetPersistentVolumeClaimClass(claim) == localPathClass, false
	}
	return pv.Spec.HostPath != nil && IsLocalPath(pv), true
}

// IsLocalPath reports whether k3s' provisioner has created pv, whose data then moves to a built-in volume.
func IsLocalPath(pv *corev1.PersistentVolume) bool {
	return pv.Annotations[storagehelpers.AnnDynamicallyProvisioned] == localPathProvisioner
}
