package pki

import (
	"crypto/x509"
	"fmt"
	"math/big"
	"time"
)

// caRenewalMargin is the validity that every CA has left after [Store.RenewCAs].
const caRenewalMargin = 365 * 24 * time.Hour

// RenewCAs extends the CAs that have expired or expire within a year, and reports whether there were any. Their
// keys stay the same. It needs [Store.OpenCA], but no other node: a running server publishes the new [CAState],
// and the other nodes adopt it like a step of a rotation.
func (s *Store) RenewCAs() (renewed bool, err error) {
	if !s.Joined() {
		return false, errNotJoined
	}
	next := *s.State()
	until := s.now().Add(caRenewalMargin)
	for _, field := range []**PublicCA{&next.Signer, &next.Next, &next.Previous, &next.ForPods} {
		old := *field
		if old == nil || old.Certificate.NotAfter.After(until) {
			continue
		}
		ca := s.signingCA(old)
		if ca == nil {
			return false, errNoKey(old)
		}
		if *field, err = ca.extendBeyond(until); err != nil {
			return false, err
		}
		renewed = true
	}
	if !renewed {
		return false, nil
	}
	signed, err := s.signNextGeneration(next)
	if err != nil {
		return false, err
	}
	return true, s.Adopt(signed)
}

// extendBeyond adds whole lifetimes to the CA's validity, so that servers which do so at different times get the
// same certificate.
func (c *CA) extendBeyond(until time.Time) (*PublicCA, error) {
	template := *c.certificate
	for !template.NotAfter.After(until) {
		template.NotAfter = template.NotAfter.Add(caLife)
	}
	template.SerialNumber = big.NewInt(template.NotAfter.Unix())
	der, err := x509.CreateCertificate(nil, &template, &template, c.key.Public(), c.key) // a nil reader makes the signature deterministic
	if err != nil {
		return nil, fmt.Errorf("renew the CA: %w", err)
	}
	certificate, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	extended := &CA{certificate: certificate, key: c.key, cluster: c.cluster}
	return extended.public()
}

// CheckCAExpiry returns [ErrExpired] if the directory has the key of a signing CA that has expired.
func (f *Files) CheckCAExpiry(now time.Time) error {
	if !f.HasCAKey || f.state == nil {
		return nil
	}
	return checkCAExpiry(f.state.Signer.Certificate, now)
}

func checkCAExpiry(ca *x509.Certificate, now time.Time) error {
	if now.After(ca.NotAfter) {
		return fmt.Errorf("%w: the cluster's CA expired at %s, and the local time is %s", ErrExpired, formatTime(ca.NotAfter), formatTime(now))
	}
	return nil
}
