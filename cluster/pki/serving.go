package pki

import (
	"crypto/tls"
	"crypto/x509"
	"strings"
)

// MachineName is the TLS server name by which a node asks for another node itself, not for
// a server behind it.
const MachineName = "troupe-machine"

// ServerNameOf is the TLS server name for a client that trusts only ca. It is [ServerName] for
// a cluster's first CA, and has the [ID] in front for later ones. During a rotation a server
// chooses its certificate by this name, so old and new kubeconfigs both work.
func ServerNameOf(ca *x509.Certificate) string {
	if ca.Subject.SerialNumber == "" {
		return ServerName
	}
	return serverNameByID(ca.Subject.SerialNumber)
}

func serverNameByID(id string) string { return id + "." + ServerName }

// issuerFor returns the CA that a client which asks for that name trusts; nil if any
// trusted CA will do.
func (s *CAState) issuerFor(name string) *PublicCA {
	for _, ca := range nonNil(s.Signer, s.Previous) {
		if name == ServerNameOf(ca.Certificate) || name == serverNameByID(ca.ID()) {
			return ca
		}
	}
	if name == MachineName || name == ServerName || strings.HasSuffix(name, "."+ServerName) {
		return nil
	}
	return s.ForPods // any other name, or none, is taken to come from a pod
}

// servingCertificate returns this node's certificate, on a server from the CA that the client trusts.
func (s *Store) servingCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	enrolled := s.enrollment.Load()
	if enrolled == nil {
		return nil, errNotJoined
	}
	issuer := enrolled.state.issuerFor(hello.ServerName)
	if issuer == nil || issuer.Issued(enrolled.certificate.Leaf) {
		return &enrolled.certificate, nil
	}
	// During a CA rotation the client may trust only another CA. Sign a copy of the certificate with that CA, once.
	if cached, ok := enrolled.reissued.Load(issuer); ok {
		return cached.(*tls.Certificate), nil
	}
	ca := s.signingCA(issuer)
	if ca == nil {
		return &enrolled.certificate, nil
	}
	original := enrolled.certificate.Leaf
	leaf, err := sign(&x509.Certificate{
		Subject:               original.Subject,
		URIs:                  original.URIs,
		DNSNames:              append([]string{ServerNameOf(ca.certificate)}, original.DNSNames...),
		IPAddresses:           original.IPAddresses,
		NotBefore:             original.NotBefore,
		NotAfter:              original.NotAfter,
		KeyUsage:              original.KeyUsage,
		ExtKeyUsage:           original.ExtKeyUsage,
		BasicConstraintsValid: true,
	}, ca.certificate, s.key.Public(), ca.key)
	if err != nil {
		return nil, err
	}
	certificate := &tls.Certificate{Certificate: [][]byte{leaf.Raw, ca.certificate.Raw}, PrivateKey: s.key, Leaf: leaf}
	enrolled.reissued.Store(issuer, certificate)
	return certificate, nil
}
