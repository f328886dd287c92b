package certificates

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/certificate"
)

// signLocally obtains the desired certificate from the local CA.
func (p *reconciliation) signLocally() {
	pair, ca, done, err := p.sign()
	switch {
	case err != nil:
		p.fail(err)
	case done:
		p.accept(pair, ca)
	}
}

// renewInterim renews a local certificate that is served until an ACME CA replaces it. It leaves
// the order and its backoff as they are, and returns true while the order has to pause.
func (p *reconciliation) renewInterim() bool {
	r, old := p.record, p.record.Issued
	isInterim := r.Issuer != certificate.LocalIssuer && old != nil && old.Issuer == certificate.LocalIssuer
	if !isInterim || len(r.Hosts) > maxHosts || !p.reached(old.RenewAt) {
		return false
	}
	pair, ca, done, err := p.sign()
	if !done {
		return true
	}
	var issued *certificate.Issued
	if err == nil {
		issued, err = certificate.NewIssued(pair, r.Hosts, certificate.LocalIssuer, p.now)
	}
	if err != nil {
		old.RenewAt = p.now.Add(interimRetry)
		p.events = p.warning(r, certificate.Problemf(certificate.Failed, "%v", err), p.now)
	} else {
		issued.CA, r.Issued = ca, issued
	}
	return true
}

// sign awaits a certificate for the record's hosts, and returns it with the local CA's certificate.
func (p *reconciliation) sign() (pair certificate.KeyPair, caChain string, done bool, err error) {
	issuer, now, hosts := p.issuer, p.now, p.record.Hosts
	stored := p.ensure(localCAKey, corev1.SecretTypeTLS, func() (map[string][]byte, error) {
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
