package api

import (
	"maps"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// The resources that pods take their configuration from.
const (
	ConfigMaps = "configmaps"
	Secrets    = "secrets"

	ClusterTrustBundles    = "clustertrustbundles.certificates.k8s.io"
	PodCertificateRequests = "podcertificaterequests.certificates.k8s.io"
)

// ServingSigner is the signer name of the ClusterTrustBundle that verifies the API server.
const ServingSigner = "kubernetes.io/kube-apiserver-serving"

// Sources holds the existing objects that a pod takes its configuration from, by name. The objects are shared and
// must not be modified.
type Sources struct {
	ConfigMaps map[string]*corev1.ConfigMap
	Secrets    map[string]*corev1.Secret
	// TrustBundles are all of the cluster's bundles, if the pod projects any.
	TrustBundles map[string]*certificatesv1.ClusterTrustBundle
	// CertificateRequests are those that the pod owns, if it projects a certificate.
	CertificateRequests map[string]*certificatesv1.PodCertificateRequest
}

// ConfigMap returns the named ConfigMap or a NotFound error.
func (s Sources) ConfigMap(name string) (*corev1.ConfigMap, error) {
	if m := s.ConfigMaps[name]; m != nil {
		return m, nil
	}
	return nil, apierrors.NewNotFound(corev1.Resource("configmap"), name)
}

// Secret returns the named Secret or a NotFound error.
func (s Sources) Secret(name string) (*corev1.Secret, error) {
	if m := s.Secrets[name]; m != nil {
		return m, nil
	}
	return nil, apierrors.NewNotFound(corev1.Resource("secret"), name)
}

// Equal tells whether both are the same objects in the same versions.
func (s Sources) Equal(o Sources) bool {
	return sameVersions(s.ConfigMaps, o.ConfigMaps) && sameVersions(s.Secrets, o.Secrets) && s.SameCertificates(o)
}

// SameCertificates is like Equal, but compares only the trust bundles and certificate requests.
func (s Sources) SameCertificates(o Sources) bool {
	return sameVersions(s.TrustBundles, o.TrustBundles) && sameVersions(s.CertificateRequests, o.CertificateRequests)
}

func sameVersions[T Object](a, b map[string]T) bool {
	return maps.EqualFunc(a, b, func(was, is T) bool {
		return is.GetUID() == was.GetUID() && is.GetResourceVersion() == was.GetResourceVersion()
	})
}
