package pki

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
)

// ToClock is only for reading the clock of a node. It accepts that node's certificate whatever its
// dates, and presents none, so it works between nodes that reject each other because of their clocks.
func (s *Store) ToClock(node string) *tls.Config {
	c := baseConfig()
	c.ServerName = MachineName
	c.InsecureSkipVerify = true // VerifyConnection verifies instead
	c.VerifyConnection = func(state tls.ConnectionState) error {
		h := s.enrollment.Load()
		if h == nil {
			return errNotJoined
		}
		i, err := h.verifySignature(state.PeerCertificates, x509.ExtKeyUsageServerAuth)
		if err == nil && i.Node != node {
			err = fmt.Errorf("%w: reached %s, expected node %q", ErrRole, i, node)
		}
		return err
	}
	return c
}
