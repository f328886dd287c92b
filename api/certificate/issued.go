package certificate

import (
	"crypto/sha256"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

const (
	// ChecksumAnnotation marks a TLS Secret as Troupe's. It covers the Secret's namespace, name
	// and certificate, so a Secret that a user overwrites or copies is no longer [Managed].
	ChecksumAnnotation = "troupe.sh/certificate-checksum"

	// certManagerAnnotation is on every Secret that cert-manager writes.
	certManagerAnnotation = "cert-manager.io/certificate-name"
	caKey                 = "ca.crt"
)

// KeyPair is a certificate chain and its private key, in PEM.
type KeyPair struct {
	Chain string `json:"chain"`
	Key   string `json:"key"`
}

// KeyPairOf returns the content of a TLS Secret. It is zero if s is nil.
func KeyPairOf(s *corev1.Secret) KeyPair {
	if s == nil {
		return KeyPair{}
	}
	return KeyPair{string(s.Data[corev1.TLSCertKey]), string(s.Data[corev1.TLSPrivateKeyKey])}
}

// Data returns p as the data of a TLS Secret.
func (p KeyPair) Data() map[string][]byte {
	return map[string][]byte{corev1.TLSCertKey: []byte(p.Chain), corev1.TLSPrivateKeyKey: []byte(p.Key)}
}

// Issued is a certificate that Troupe has obtained.
type Issued struct {
	KeyPair
	Hosts  []string `json:"hosts"`
	Issuer string   `json:"issuer"`
	CA     string   `json:"ca,omitempty"` // the local CA's certificate, if it is the issuer

	Obtained time.Time `json:"obtained"`
	Expires  time.Time `json:"expires"`
	RenewAt  time.Time `json:"renewAt"`
	// CheckAt is when to request the CA's renewal information.
	CheckAt time.Time `json:"checkAt,omitzero"`
	// Renewals counts the orders that have tried to renew the certificate.
	Renewals int `json:"renewals,omitempty"`
	// Delivered is set once the TLS Secret holds the certificate. If the Secret is then
	// missing, a user has deleted it in order to get a new key.
	Delivered bool `json:"delivered,omitempty"`
}

// NewIssued verifies a new certificate, and schedules its renewal for when 60 to 67 percent
// of its lifetime have passed.
func NewIssued(pair KeyPair, hosts []string, issuer string, now time.Time) (*Issued, error) {
	parsed, err := tls.X509KeyPair([]byte(pair.Chain), []byte(pair.Key))
	if err != nil {
		return nil, fmt.Errorf("the issued certificate is invalid: %w", err)
	}
	leaf := parsed.Leaf
	for _, host := range hosts {
		if !slices.Contains(leaf.DNSNames, host) {
			return nil, fmt.Errorf("the issued certificate does not include %s", host)
		}
	}
	if !leaf.NotAfter.After(now) {
		return nil, fmt.Errorf("the issued certificate expired at %s: check the clocks of the leader and the CA", leaf.NotAfter.Format(time.RFC3339))
	}
	i := &Issued{KeyPair: pair, Hosts: hosts, Issuer: issuer, Obtained: now, Expires: leaf.NotAfter}
	lifetime := leaf.NotAfter.Sub(leaf.NotBefore)
	i.RenewWithin(leaf.NotAfter.Add(-lifetime/5*2), leaf.NotAfter.Add(-lifetime/3))
	return i, nil
}

// RenewWithin schedules the renewal in a window. The position in the window derives from the
// certificate, so renewals spread out and the same window always gives the same time. A window
// that is too early or too late causes neither a loop of renewals nor an expiry.
func (i *Issued) RenewWithin(start, end time.Time) {
	const steps = 1 << 16
	sum := sha256.Sum256([]byte(i.Chain))
	position := time.Duration(binary.BigEndian.Uint16(sum[:])) // from 0 to steps-1
	i.RenewAt = start.Add(end.Sub(start) / steps * position)
	// Renew before the last 5% of the validity, but not during its first third, which is clamped to 1 to 60 minutes.
	remaining := i.Expires.Sub(i.Obtained)
	if latest := i.Expires.Add(-remaining / 20); i.RenewAt.After(latest) {
		i.RenewAt = latest
	}
	if earliest := i.Obtained.Add(min(max(remaining/3, time.Minute), time.Hour)); i.RenewAt.Before(earliest) {
		i.RenewAt = earliest
	}
	i.RenewAt = i.RenewAt.Truncate(time.Second).UTC()
}

// Secret returns a copy of existing that holds the certificate, or a new Secret if existing is nil.
func (i *Issued) Secret(namespace, name string, existing *corev1.Secret) *corev1.Secret {
	s := existing.DeepCopy()
	if s == nil {
		s = &corev1.Secret{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"},
			ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name},
			Type:       corev1.SecretTypeTLS,
		}
	}
	s.Data = i.Data()
	if i.CA != "" {
		s.Data[caKey] = []byte(i.CA)
	}
	delete(s.Annotations, certManagerAnnotation)
	metav1.SetMetaDataAnnotation(&s.ObjectMeta, ChecksumAnnotation, checksum(s))
	return s
}

// Managed reports whether Troupe has written the certificate in s and may replace or delete s.
func Managed(s *corev1.Secret) bool {
	return s.Annotations[ChecksumAnnotation] == checksum(s) && s.Annotations[certManagerAnnotation] == "" && !ptr.Deref(s.Immutable, false)
}

// FromCertManager reports whether s is mutable, and cert-manager has written it for the annotation
// of an Ingress or Gateway. The Certificate then has the name of the Secret.
func FromCertManager(s *corev1.Secret) bool {
	return s.Annotations[certManagerAnnotation] == s.Name && !ptr.Deref(s.Immutable, false)
}

func checksum(s *corev1.Secret) string {
	return Digest(s.Namespace, s.Name, string(s.Data[corev1.TLSCertKey]))
}
