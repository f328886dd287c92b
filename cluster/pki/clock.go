package pki

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
)

// ToClock returns a TLS client configuration that is only for reading the clock of a node. It accepts that node's
// certificate whatever its dates, and presents none, so it works between nodes that reject each other because of
// their clocks.
func (s *Store) ToClock(node string) *tls.Config {
	c := baseConfig()
	c.ServerName = MachineName
	c.InsecureSkipVerify = true // VerifyConnection verifies instead
	c.VerifyConnection = func(state tls.ConnectionState) error {
		enrolled := s.enrollment.Load()
		if enrolled == nil {
			return errNotJoined
		}
		peer, err := enrolled.verifySignature(state.PeerCertificates, x509.ExtKeyUsageServerAuth)
		if err == nil && peer.Node != node {
			err = fmt.Errorf("%w: reached %s, expected node %q", ErrRole, peer, node)
		}
		return err
	}
	return c
}
