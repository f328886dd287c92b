package api

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/storage/ephemeral"
)

// The resource names of the storage kinds.
const (
	Claims         = "persistentvolumeclaims"
	Volumes        = "persistentvolumes"
	StorageClasses = "storageclasses.storage.k8s.io"
	CSIDrivers     = "csidrivers.storage.k8s.io"
	CSINodes       = "csinodes.storage.k8s.io"
	Capacities     = "csistoragecapacities.storage.k8s.io"
	Attachments    = "volumeattachments.storage.k8s.io"
)

// AttachAnnotation is on the Nodes to which Kubernetes' controller attaches volumes.
const AttachAnnotation = "volumes.kubernetes.io/controller-managed-attach-detach"

// ClaimOf returns the name of the PVC behind a pod's volume, or "" if there is none.
func ClaimOf(p *corev1.Pod, v *corev1.Volume) string {
	switch {
	case v.PersistentVolumeClaim != nil:
		return v.PersistentVolumeClaim.ClaimName
	case v.Ephemeral != nil:
		return ephemeral.VolumeClaimName(p, v)
	}
	return ""
}

// ClaimsOf returns the PVCs that a pod refers to, without duplicates.
func ClaimsOf(p *corev1.Pod) (keys []Key) {
	for i := range p.Spec.Volumes {
		key := Key{Resource: Claims, Namespace: p.Namespace, Name: ClaimOf(p, &p.Spec.Volumes[i])}
		if key.Name != "" && !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	return keys
}

// LastingClaimsOf returns the PVCs that outlive the pod: all but those of generic ephemeral volumes.
func LastingClaimsOf(p *corev1.Pod) []Key {
	return slices.DeleteFunc(ClaimsOf(p), func(k Key) bool {
		return slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return v.Ephemeral != nil && ClaimOf(p, &v) == k.Name })
	})
}

// Claiming returns the index term for the pods that refer to a PVC.
func Claiming(claim Key) string { return "claim=" + claim.Namespace + "/" + claim.Name }

// MakesClaims is the index term for the pods with generic ephemeral volumes.
const MakesClaims = "volume=ephemeral"

func storageTerms(p *corev1.Pod) (terms []string) {
	for _, claim := range ClaimsOf(p) {
		terms = append(terms, Claiming(claim))
	}
	if slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return v.Ephemeral != nil }) {
		terms = append(terms, MakesClaims)
	}
	return terms
}
