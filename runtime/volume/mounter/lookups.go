package mounter

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	clientcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
)

// lookups is the volume manager's API client. The manager reads PVCs and PersistentVolumes in the same loop that notices
// stopped pods, so a request that waits for a quorum would keep it from unmounting.
type lookups struct {
	kubernetes.Interface
	allowed context.Context // replaces the context of those reads; a shutdown cancels it
	found   func(*corev1.PersistentVolume)
}

// CoreV1 implements [kubernetes.Interface].
func (l lookups) CoreV1() clientcorev1.CoreV1Interface { return coreLookups{l.Interface.CoreV1(), l} }

type coreLookups struct {
	clientcorev1.CoreV1Interface
	lookups lookups
}

// PersistentVolumeClaims implements [clientcorev1.CoreV1Interface].
func (c coreLookups) PersistentVolumeClaims(namespace string) clientcorev1.PersistentVolumeClaimInterface {
	return claimLookups{c.CoreV1Interface.PersistentVolumeClaims(namespace), c.lookups}
}

// PersistentVolumes implements [clientcorev1.CoreV1Interface].
func (c coreLookups) PersistentVolumes() clientcorev1.PersistentVolumeInterface {
	return volumeLookups{c.CoreV1Interface.PersistentVolumes(), c.lookups}
}

type claimLookups struct {
	clientcorev1.PersistentVolumeClaimInterface
	lookups lookups
}

// Get implements [clientcorev1.PersistentVolumeClaimInterface].
func (c claimLookups) Get(_ context.Context, name string, o metav1.GetOptions) (*corev1.PersistentVolumeClaim, error) {
	return c.PersistentVolumeClaimInterface.Get(c.lookups.allowed, name, o)
}

type volumeLookups struct {
	clientcorev1.PersistentVolumeInterface
	lookups lookups
}

// Get implements [clientcorev1.PersistentVolumeInterface].
func (v volumeLookups) Get(_ context.Context, name string, o metav1.GetOptions) (*corev1.PersistentVolume, error) {
	pv, err := v.PersistentVolumeInterface.Get(v.lookups.allowed, name, o)
	if err == nil {
		v.lookups.found(pv)
	}
	return pv, err
}
