package ingressindex

import (
	"crypto/tls"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// AwaitsCertificate reports whether a TLS Secret is missing, or automatic HTTPS is trying to
// replace its certificate. It needs a server's state.
func AwaitsCertificate(state *journal.State, secret api.Key) bool {
	if _, exists := state.Get(secret); !exists {
		return true
	}
	// Automatic HTTPS records its progress for each certificate in a Secret in kube-system.
	recordSecret := journal.GetOrSkip[*corev1.Secret](state, metav1.NamespaceSystem, certificate.RecordName(secret.Namespace, secret.Name))
	r := certificate.RecordOf(recordSecret)
	return r != nil && (r.State() == certificate.StatePending || r.State() == certificate.StateFailing)
}

// DefaultCovers reports whether c is for an entry of spec.tls without secretName, and the default
// certificate is valid for its host. Such an entry gets one Secret per host, with a generated name.
func DefaultCovers(state *journal.State, c ingressapi.Certificate) bool {
	if len(c.Hosts) != 1 || c.Secret != ingressapi.SecretName(c.Hosts[0]) {
		return false
	}
	secret := journal.LookupOrSkip[*corev1.Secret](state, ingressapi.DefaultCertificate)
	if secret == nil {
		return false
	}
	pair, err := tls.X509KeyPair(secret.Data[corev1.TLSCertKey], secret.Data[corev1.TLSPrivateKeyKey])
	return err == nil && pair.Leaf.VerifyHostname(c.Hosts[0]) == nil
}
