package nodehealth

import (
	"crypto/x509"
	"maps"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/messages"
)

const (
	day = 24 * time.Hour

	caNotice         = 90 * day // how long before its expiry a CA is reported
	rotationLimit    = 30 * day // how long after the switch to a new CA an unfinished rotation becomes a warning
	credentialNotice = 7 * day  // how long before its expiry the pods' CA is reported, or a credential by [Credentials]

	// LongLived is the lifetime beyond which the expiry of a user's credential is announced.
	LongLived = 4 * credentialNotice
)

func timestamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// NodeCertificate reports a certificate whose renewal is overdue: a quarter of the time from the planned
// renewal to the expiry has passed, which is more than the renewer's jitter.
func NodeCertificate(node string, c *x509.Certificate, now time.Time) *messages.Reason {
	renewAt := pki.Due(c)
	if now.Sub(renewAt) < c.NotAfter.Sub(renewAt)/4 {
		return nil
	}
	r := why.Stuck(catalog.RenewalOverdue, "has not been renewed and is valid only until %s: check the node's clock, its connection to the servers and its agent's log", timestamp(c.NotAfter))
	return why.Of("the certificate of node "+node, why.Since(r, renewAt, time.Time{}))
}

// CA reports a CA that expires soon, and an unfinished rotation. During a rotation, Next is the new CA before it
// signs, Previous is the old CA while it is still trusted, and ForPods is the old CA while it still signs the API
// server's certificate for pods.
func CA(s *pki.CAState, now time.Time) (all []*messages.Reason) {
	expires := s.Signer.Certificate.NotAfter
	switch {
	case now.After(expires):
		all = append(all, why.Of("the CA", why.Stuck(catalog.CAExpiring, `expired at %s: if the clock is correct, stop the agent and run "troupe ca renew" on every server`, timestamp(expires))))
	case expires.Sub(now) < caNotice:
		all = append(all, why.Of("the CA", why.Stuck(catalog.CAExpiring, `is valid only until %s: run "troupe ca rotate"`, timestamp(expires))))
	}
	if s.Next == nil && s.Previous == nil && s.ForPods == nil { // no rotation is in progress
		return all
	}
	r := why.Waiting(catalog.CARotationUnfinished, `is not finished: "troupe ca status" shows the next step`)
	overdue := s.Previous != nil && now.Sub(s.Switched) > rotationLimit
	podCAExpiring := s.ForPods != nil && s.ForPods.Certificate.NotAfter.Sub(now) < credentialNotice
	if overdue || podCAExpiring {
		r = why.Warn(r)
	}
	return append(all, why.Of("the CA rotation", r))
}

// Credentials announces that users are about to lose access. expiries are by user.
//
// Deprecated: Use [CredentialExpiry].
func Credentials(expiries map[string]time.Time, now time.Time) (all []*messages.Reason) {
	for _, user := range slices.Sorted(maps.Keys(expiries)) {
		if at := expiries[user]; at.After(now) && at.Sub(now) < credentialNotice {
			all = append(all, why.Of("the credential of user "+user, why.Waiting(catalog.CredentialExpiring, `expires at %s: replace it with "troupe credential create"`, timestamp(at))))
		}
	}
	return all
}
