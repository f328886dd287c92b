package migration

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
)

// ExportWarnings returns the findings about a new object that still has state of the cluster from which it
// was exported. Controllers set the same fields on purpose, so it is not meant for their requests.
// services is the cluster's range of cluster IPs.
func ExportWarnings(c Cluster, services api.ServiceRange, o api.Object) []string {
	found := slices.Concat(ownerWarnings(c, o), finalizerWarnings(o))
	switch o := o.(type) {
	case *corev1.Service:
		if a, err := netip.ParseAddr(o.Spec.ClusterIP); err == nil && a.Is4() && services.IsValid() && !services.Contains(a) {
			found = append(found, "spec.clusterIP: the address is from another cluster's range: remove spec.clusterIP and spec.clusterIPs, or create the cluster with that range as --service-cidr")
		}
	case *corev1.PersistentVolumeClaim:
		if o.Annotations[storagehelpers.AnnBindCompleted] != "" {
			found = append(found, `metadata.annotations: the PVC was bound in another cluster, and becomes Lost here: remove the annotations of pv.kubernetes.io and volume.kubernetes.io; `+
				`unless you also create its PersistentVolume, remove spec.volumeName and copy the data with "troupe volume import"`)
		}
	case *corev1.PersistentVolume:
		if IsLocalPath(o) && !isInstalled(c, localPathProgram) {
			found = append(found, `metadata.annotations: the directory belongs to another cluster's local-path-provisioner: leave this object out, and copy the data with "troupe volume import"`)
		}
		if ref := o.Spec.ClaimRef; ref != nil && ref.UID != "" {
			if claim := c.Get(api.Key{Resource: api.Claims, Namespace: ref.Namespace, Name: ref.Name}); claim == nil || claim.GetUID() != ref.UID {
				found = append(found, "spec.claimRef.uid: no PVC has this UID, so the volume is released and its reclaim policy applies, which can delete its data: remove the UID")
			}
		}
	case *corev1.Secret:
		if uid := o.Annotations[corev1.ServiceAccountUIDKey]; o.Type == corev1.SecretTypeServiceAccountToken && uid != "" {
			account := c.Get(api.Key{Resource: "serviceaccounts", Namespace: o.Namespace, Name: o.Annotations[corev1.ServiceAccountNameKey]})
			if account == nil || string(account.GetUID()) != uid {
				found = append(found, fmt.Sprintf("metadata.annotations[%s]: no ServiceAccount has this UID, so the Secret is deleted: "+
					"remove the annotation and the data to get a new token", corev1.ServiceAccountUIDKey))
			}
		}
	case *batchv1.Job:
		s := o.Spec.Selector
		selectsJobUID := s != nil && (s.MatchLabels[batchv1.ControllerUidLabel] != "" || s.MatchLabels["controller-uid"] != "")
		if selectsJobUID && !ptr.Deref(o.Spec.ManualSelector, false) {
			found = append(found, "spec.selector: it was generated for another Job: remove it and the controller-uid labels, or leave this object out if the Job must not run again")
		}
	case *corev1.Node:
		if o.Annotations["k3s.io/node-args"] != "" {
			found = append(found, `this is a node of k3s: leave this object out, and add the host with "troupe up"`)
		}
	}
	if spec, specPath := api.PodSpecOf(o); spec != nil && spec.NodeName != "" && c.Get(api.Key{Resource: "nodes", Name: spec.NodeName}) == nil {
		found = append(found, fmt.Sprintf("%s.nodeName: the node %q does not exist, so the pod does not run: remove the field, or give a node that name", specPath, spec.NodeName))
	}
	return found
}

// ownerWarnings reports an object that the garbage collector deletes, because none of its owners exists.
func ownerWarnings(c Cluster, o api.Object) []string {
	refs := o.GetOwnerReferences()
	for _, ref := range refs {
		kind := c.KindNamed(schema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind).GroupKind())
		if kind == nil {
			continue // the object is deleted when the owner's CRD is installed
		}
		namespace := ""
		if kind.Namespaced {
			namespace = o.GetNamespace()
		}
		if owner := c.Get(kind.Key(namespace, ref.Name)); owner != nil && owner.GetUID() == ref.UID {
			return nil
		}
	}
	if len(refs) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("metadata.ownerReferences: no %s %q has this UID, so the garbage collector deletes the object: "+
		"remove the references, or leave this object out if its owner creates it", refs[0].Kind, refs[0].Name)}
}

// finalizerWarnings reports the finalizers of k3s' controllers.
func finalizerWarnings(o api.Object) (found []string) {
	for _, f := range o.GetFinalizers() {
		if f == "service.kubernetes.io/load-balancer-cleanup" || strings.HasPrefix(f, "wrangler.cattle.io/") || strings.HasPrefix(f, "svccontroller.k3s.cattle.io/") {
			found = append(found, fmt.Sprintf("metadata.finalizers: Troupe never removes %s, so a deletion of the object would not finish: remove the finalizer", f))
		}
	}
	return found
}
