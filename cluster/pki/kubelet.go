package pki

import (
	"cmp"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net"
	"net/netip"
)

// KubeletIssuer returns the CA that signs serving certificates of the kubelet API. During a
// rotation it is the CA that pods trust even if they have not read their CA bundle again.
func (s *CAState) KubeletIssuer() *PublicCA {
	return cmp.Or(s.ForPods, s.Signer)
}

// SignKubelet issues the serving certificate of a node's kubelet API. The certificate names
// only addr, because a node chooses its own name and could otherwise pass for the API server.
// It is not valid as a client certificate or as a node's identity. Only servers can sign.
func (s *Store) SignKubelet(node string, key crypto.PublicKey, addr netip.Addr) (*x509.Certificate, error) {
	state := s.State()
	if state == nil {
		return nil, errNotJoined
	}
	ca := s.signingCA(state.KubeletIssuer())
	if ca == nil {
		return nil, fmt.Errorf("this node does not have the key of CA %s", state.KubeletIssuer().ID())
	}
	now := s.now()
	return ca.sign(&x509.Certificate{
		Subject:     pkix.Name{Organization: []string{NodesGroup}, CommonName: NodeUserPrefix + node},
		IPAddresses: []net.IP{addr.AsSlice()},
		NotAfter:    now.Add(MachineLife),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}, key, now)
}

// WithKey pairs a certificate for this node's key with that key.
func (s *Store) WithKey(c *x509.Certificate) (*tls.Certificate, error) {
	if !s.key.PublicKey.Equal(c.PublicKey) {
		return nil, fmt.Errorf("%w: it is not for this node's key", ErrRole)
	}
	return &tls.Certificate{Certificate: [][]byte{c.Raw}, PrivateKey: s.key, Leaf: c}, nil
}
