package certificates

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/certificate"
)

// signLocally obtains the desired certificate from the local CA, which the cluster generates for HTTPS without
// ACME.
func (p *reconciliation) signLocally() {
	pair, ca, done, err := p.signWithLocalCA()
	switch {
	case err != nil:
		p.recordFailure(err)
	case done:
		p.recordIssued(pair, ca)
	}
}

// renewInterim renews a local certificate that is served until an ACME CA replaces it. It leaves the ACME order
// and its backoff as they are. It returns true if the renewal is running or has just ended; the caller then skips
// the order for this reconciliation. A record with more than maxHosts is misconfigured, and is not renewed.
func (p *reconciliation) renewInterim() bool {
	record, old := p.record, p.record.Issued
	isInterim := record.Issuer != certificate.LocalIssuer && old != nil && old.Issuer == certificate.LocalIssuer
	if !isInterim || len(record.Hosts) > maxHosts || !p.reachedOrRequeue(old.RenewAt) {
		return false
	}
	pair, ca, done, err := p.signWithLocalCA()
	if !done {
		return true
	}
	var issued *certificate.Issued
	if err == nil {
		issued, err = certificate.NewIssued(pair, record.Hosts, certificate.LocalIssuer, p.now)
	}
	if err != nil {
		old.RenewAt = p.now.Add(interimRetry)
		p.events = p.warningEvent(record, certificate.Problemf(certificate.Failed, "%v", err), p.now)
	} else {
		issued.CA = ca
		record.Issued = issued
	}
	return true
}

// signWithLocalCA returns a certificate for the record's hosts, with the local CA's certificate. It creates the CA
// on first use. The work runs in the background: done is false until a later reconciliation finds the result.
func (p *reconciliation) signWithLocalCA() (pair certificate.KeyPair, caChain string, done bool, err error) {
	issuer := p.issuer
	now := p.now
	hosts := p.record.Hosts
	stored := p.ensureSharedSecret(localCAKey, corev1.SecretTypeTLS, func() (map[string][]byte, error) {
		ca, err := issuer.NewCA(now)
		return ca.Data(), err
	})
	if stored == nil {
		return pair, "", false, nil
	}
	ca := certificate.KeyPairOf(stored)
	pair, done, err = await(p, "sign", func(context.Context) (certificate.KeyPair, error) { return issuer.Sign(ca, hosts, now) })
	return pair, ca.Chain, done, err
}
