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
	for _, ca := range present(s.Signer, s.Previous) {
		if name == ServerNameOf(ca.Certificate) || name == serverNameByID(ca.ID()) {
			return ca
		}
	}
	if name == MachineName || name == ServerName || strings.HasSuffix(name, "."+ServerName) {
		return nil
	}
	return s.ForPods
}

// servingCertificate returns this node's certificate, on a server from the CA that the client trusts.
func (s *Store) servingCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	h := s.enrollment.Load()
	if h == nil {
		return nil, errNotJoined
	}
	issuer := h.state.issuerFor(hello.ServerName)
	if issuer == nil || issuer.Issued(h.certificate.Leaf) {
		return &h.certificate, nil
	}
	if known, ok := h.reissued.Load(issuer); ok {
		return known.(*tls.Certificate), nil
	}
	ca := s.keyOf(issuer)
	if ca == nil {
		return &h.certificate, nil
	}
	own := h.certificate.Leaf
	leaf, err := sign(&x509.Certificate{
		Subject: own.Subject, URIs: own.URIs, DNSNames: append([]string{ServerNameOf(ca.certificate)}, own.DNSNames...), IPAddresses: own.IPAddresses,
		NotBefore: own.NotBefore, NotAfter: own.NotAfter, KeyUsage: own.KeyUsage, ExtKeyUsage: own.ExtKeyUsage, BasicConstraintsValid: true,
	}, ca.certificate, s.key.Public(), ca.key)
	if err != nil {
		return nil, err
	}
	certificate := &tls.Certificate{Certificate: [][]byte{leaf.Raw, ca.certificate.Raw}, PrivateKey: s.key, Leaf: leaf}
	h.reissued.Store(issuer, certificate)
	return certificate, nil
}
