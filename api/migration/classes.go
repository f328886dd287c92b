package migration

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/persistent"
)

// This file warns about StorageClasses and IngressClasses that are missing, or whose controller comes
// with k3s and is not installed here.

const (
	localPathClass       = "local-path"
	localPathProvisioner = "rancher.io/local-path"
	localPathProgram     = "local-path-provisioner"
	traefikController    = "traefik.io/ingress-controller"

	applyLocalPath   = `"troupe manifest local-path | troupe apply -f -"` // unlike ApplyK3s, it does not obstruct Traefik
	sizesAreEnforced = "; unlike k3s, Troupe enforces the requested size"
)

// claimWarnings reports a PVC, or the template of one at path, that would stay Pending because of its class.
func claimWarnings(c Cluster, path string, spec *corev1.PersistentVolumeClaimSpec) []string {
	name := ptr.Deref(spec.StorageClassName, "")
	if name == "" {
		return nil
	}
	path += ".storageClassName"
	if class, ok := c.Get(api.Key{Resource: api.StorageClasses, Name: name}).(*storagev1.StorageClass); ok {
		return provisionerWarnings(c, path, class)
	}
	if slices.ContainsFunc(c.Mentioning(api.Volumes, name), func(o api.Object) bool { return o.(*corev1.PersistentVolume).Spec.StorageClassName == name }) {
		return nil // static PersistentVolumes need no StorageClass object
	}
	remedy := "create it or a PersistentVolume of that class, or omit the field to use the default class"
	if name == localPathClass {
		remedy = "run " + applyLocalPath + sizesAreEnforced
	}
	return []string{fmt.Sprintf("%s: the StorageClass %q does not exist, so the PVC stays Pending: %s", path, name, remedy)}
}

func provisionerWarnings(c Cluster, path string, class *storagev1.StorageClass) []string {
	if class.Provisioner != localPathProvisioner || isInstalled(c, localPathProgram) {
		return nil
	}
	remedy := "re-create the class with the provisioner " + persistent.Provisioner
	if class.Name == localPathClass {
		remedy = "delete the class, and run " + applyLocalPath
	}
	return []string{fmt.Sprintf("%s: the StorageClass %q needs local-path-provisioner, which is not installed, so its PVCs stay Pending: %s%s", path, class.Name, remedy, sizesAreEnforced)}
}

// ingressWarnings reports an Ingress whose class no controller serves.
func ingressWarnings(c Cluster, ing *networkingv1.Ingress) []string {
	name, path := ingressapi.ClassOf(ing), "spec.ingressClassName"
	if name == "" || name == ingressapi.Class {
		return nil
	}
	if ptr.Deref(ing.Spec.IngressClassName, "") == "" {
		path = "metadata.annotations[kubernetes.io/ingress.class]"
	}
	if class, ok := c.Get(api.Key{Resource: ingressapi.Classes, Name: name}).(*networkingv1.IngressClass); ok {
		return controllerWarnings(c, path, class)
	}
	remedy := "create it with the controller " + ingressapi.Controller + ", or install the controller of that class"
	if name == traefik {
		remedy = "run " + ApplyK3s + orKeepTraefik
	}
	return []string{fmt.Sprintf("%s: the IngressClass %q does not exist, so the built-in ingress does not serve this Ingress: %s", path, name, remedy)}
}

func controllerWarnings(c Cluster, path string, class *networkingv1.IngressClass) []string {
	if class.Spec.Controller != traefikController || isInstalled(c, traefik) {
		return nil
	}
	remedy := "re-create the class with the controller " + ingressapi.Controller
	if class.Name == traefik {
		remedy = "delete the class, and run " + ApplyK3s + orKeepTraefik
	}
	return []string{fmt.Sprintf("%s: the IngressClass %q needs Traefik, which is not installed, so neither its Ingresses nor those without a class are served: %s", path, class.Name, remedy)}
}
