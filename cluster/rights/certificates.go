package rights

import (
	"errors"
	"fmt"
	"slices"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/podrefs"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// CertificateRequest authorizes a node's new PodCertificateRequest. Signers trust the identities in its spec, so
// these must be the current ones of a pod on that node, and a volume of the pod must name the signer.
func CertificateRequest(o Objects, node string, r *certificatesv1.PodCertificateRequest) error {
	spec := r.Spec
	self, err := journal.Get[*corev1.Node](o, "", node)
	if err != nil {
		return err
	}
	if self == nil || string(spec.NodeName) != node || spec.NodeUID != self.UID {
		return errors.New("the request does not have this node's name and UID")
	}
	pod, err := journal.Get[*corev1.Pod](o, r.Namespace, spec.PodName)
	if err != nil {
		return err
	}
	if pod == nil || pod.UID != spec.PodUID || pod.Spec.NodeName != node {
		return errors.New("the pod is not bound to this node")
	}
	account, err := journal.Lookup[*corev1.ServiceAccount](o, accountOf(pod))
	if err != nil {
		return err
	}
	_, isMirror := pod.Annotations[corev1.MirrorPodAnnotationKey]
	namesSigner := func(s corev1.VolumeProjection) bool {
		return s.PodCertificate != nil && s.PodCertificate.SignerName == spec.SignerName
	}
	otherOwner := func(owner metav1.OwnerReference) bool { return owner.UID != pod.UID }
	switch {
	case isMirror:
		return errors.New("a mirror pod cannot have a certificate")
	case account == nil || spec.ServiceAccountName != account.Name || spec.ServiceAccountUID != account.UID:
		return errors.New("the request does not have the name and UID of the pod's ServiceAccount")
	case !podrefs.Projects(pod, namesSigner):
		return fmt.Errorf("no volume of the pod requests a certificate from signer %q", spec.SignerName)
	case len(r.Finalizers) > 0 || slices.ContainsFunc(r.OwnerReferences, otherOwner):
		return errors.New("a node's request can have no finalizers, and no owner but the pod")
	}
	return nil
}

func accountOf(pod *corev1.Pod) api.Key {
	return api.Key{Resource: serviceAccounts, Namespace: pod.Namespace, Name: pod.Spec.ServiceAccountName}
}

func projectsCertificate(pod *corev1.Pod) bool {
	return podrefs.Projects(pod, func(s corev1.VolumeProjection) bool { return s.PodCertificate != nil })
}
