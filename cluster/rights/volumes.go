package rights

import (
	"errors"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	pvutil "k8s.io/kubernetes/pkg/api/v1/persistentvolume"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/podrefs"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Mounts authorizes an API request of a node: it reports whether the node needs the request to mount its pods'
// volumes. [Mounted] checks the content of writes.
func Mounts(o Objects, node, verb string, key api.Key, subresource string) bool {
	switch verb + " " + key.Resource + "/" + subresource { // such as "get nodes/" or "patch nodes/status"
	case "get " + nodes + "/", "patch " + nodes + "/status", "get " + api.CSINodes + "/", "update " + api.CSINodes + "/", "delete " + api.CSINodes + "/":
		return key.Name == node
	case "create " + api.CSINodes + "/", "list " + api.CSIDrivers + "/", "watch " + api.CSIDrivers + "/":
		return true
	case "create " + api.PodCertificateRequests + "/": // see [CertificateRequest]
		return true
	case "get " + serviceAccounts + "/": // a PodCertificateRequest has the account's UID
		return slices.ContainsFunc(o.Index(api.OnNode(node), pods), func(r *journal.Record) bool {
			pod, err := journal.Decode[*corev1.Pod](r)
			return err == nil && accountOf(pod) == key && projectsCertificate(pod)
		})
	case "get " + api.Claims + "/", "patch " + api.Claims + "/status":
		// A pod that uses the PVC must be bound to the node.
		podsUsingPVC := o.Index(api.Claiming(key), pods)
		onThisNode := func(pod *journal.Record) bool { return slices.Contains(pod.Index, api.OnNode(node)) }
		return slices.ContainsFunc(podsUsingPVC, onThisNode)
	case "get " + api.Attachments + "/":
		a := journal.LookupOrSkip[*storagev1.VolumeAttachment](o, key)
		return a != nil && a.Spec.NodeName == node
	case "get " + api.Volumes + "/", "get " + api.Secrets + "/":
		return slices.ContainsFunc(o.Index(api.OnNode(node), pods), func(r *journal.Record) bool {
			pod, err := journal.Decode[*corev1.Pod](r)
			return err == nil && slices.Contains(mountDependencies(o, pod), key)
		})
	}
	return false
}

// mountDependencies returns the keys of a pod's PersistentVolumes, and of the Secrets and ConfigMaps that its
// node needs.
func mountDependencies(o Objects, pod *corev1.Pod) []api.Key {
	keys := podrefs.SourcesOf(pod)
	for _, v := range volumesOf(o, pod) {
		keys = append(keys, api.KeyOf(v))
		pvutil.VisitPVSecretNames(v, func(namespace, name string, kubeletVisible bool) bool {
			if kubeletVisible {
				keys = append(keys, api.Key{Resource: api.Secrets, Namespace: namespace, Name: name})
			}
			return true
		})
	}
	return keys
}

// volumesOf returns the PersistentVolumes that are bound to a pod's PVCs. It checks claimRef, because a PVC
// can name any volume.
func volumesOf(o Objects, pod *corev1.Pod) (all []*corev1.PersistentVolume) {
	for _, key := range api.ClaimsOf(pod) {
		claim := journal.LookupOrSkip[*corev1.PersistentVolumeClaim](o, key)
		if claim == nil {
			continue
		}
		v := journal.GetOrSkip[*corev1.PersistentVolume](o, "", claim.Spec.VolumeName)
		if v != nil && v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID == claim.UID {
			all = append(all, v)
		}
	}
	return all
}

// csiAudiences returns the token audiences that a pod's CSI drivers request.
func csiAudiences(o Objects, pod *corev1.Pod) (audiences []string) {
	var names []string
	for _, v := range pod.Spec.Volumes {
		if v.CSI != nil {
			names = append(names, v.CSI.Driver)
		}
	}
	for _, v := range volumesOf(o, pod) {
		if v.Spec.CSI != nil {
			names = append(names, v.Spec.CSI.Driver)
		}
	}
	for _, name := range names {
		if d := journal.GetOrSkip[*storagev1.CSIDriver](o, "", name); d != nil {
			for _, r := range d.Spec.TokenRequests {
				audiences = append(audiences, r.Audience)
			}
		}
	}
	return audiences
}

// Mounted returns an error unless a node may make this change while it mounts volumes. stored is nil for a new
// object.
func Mounted(node string, stored, updated api.Object) error {
	// Undo every permitted change in a copy. Any difference that remains is forbidden.
	reverted := updated.DeepCopyObject().(api.Object)
	switch o := reverted.(type) {
	case *storagev1.CSINode:
		if o.Name != node {
			return errors.New("the object belongs to another node")
		}
		return nil
	case *corev1.PersistentVolumeClaim:
		if old, ok := stored.(*corev1.PersistentVolumeClaim); ok {
			o.Status.Capacity = old.Status.Capacity
			o.Status.Conditions = old.Status.Conditions
			o.Status.AllocatedResourceStatuses = old.Status.AllocatedResourceStatuses
		}
	case *corev1.Node:
		if old, ok := stored.(*corev1.Node); ok {
			if err := MayLabel(old.Labels, o.Labels); err != nil {
				return err
			}
			o.Labels = old.Labels
			o.Status.VolumesInUse = old.Status.VolumesInUse
			if maps.Equal(withoutVolumeAnnotations(o.Annotations), withoutVolumeAnnotations(old.Annotations)) {
				o.Annotations = old.Annotations
			}
		}
	}
	if stored != nil {
		reverted.SetManagedFields(stored.GetManagedFields())
		reverted.SetResourceVersion(stored.GetResourceVersion())
	}
	if !equality.Semantic.DeepEqual(reverted, stored) {
		return errors.New("a node can report only its CSI drivers, the volumes that it uses and their expansion")
	}
	return nil
}

func withoutVolumeAnnotations(annotations map[string]string) map[string]string {
	rest := maps.Clone(annotations)
	delete(rest, api.AttachAnnotation)
	delete(rest, "csi.volume.kubernetes.io/nodeid")
	return rest
}
