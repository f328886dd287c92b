package controltest_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api/certificate"
)

// These tests order certificates for Ingresses from the fake ACME CA in certificates_fixture_test.go, one for each
// host. shop is shop.example.org. wantOrders counts all orders so far, and wantWhy checks the output of "troupe why".
// advanceErr fails each poll of an order, and validationFailed is the final error "the CA could not connect".
// changeLeader restarts the certificate controller.

// reportOrder makes the CA return status for every poll, with a Retry-After of a day.
func (w certificateWorld) reportOrder(status certificate.OrderStatus) {
	w.ca.edit(func(s *caState) { s.progress = &certificate.Progress{OrderStatus: status, RetryAfter: 24 * time.Hour} })
}

// An order that is never validated is replaced. A finalized order is polled until its certificate arrives. A slow order
// is reported after 5 minutes, and validation times out after an hour. Despite the Retry-After, polls are at most 10
// minutes apart.
func TestASlowOrderIsExplainedAndPolled(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME()
		w.reportOrder(certificate.OrderStatus{Unvalidated: shop})
		w.ca.edit(func(s *caState) { s.advanceErr = errors.New("HTTP 502") })
		w.createIngress("shop", shop)
		w.wantWhy(tlsKey(shop), "HTTP 502")
		w.ca.edit(func(s *caState) { s.advanceErr = nil })
		w.Advance(time.Minute)
		w.wantWhy(tlsKey(shop), "is waiting for "+acmeDirectory+" to validate "+shop)
		w.Advance(6 * time.Minute)
		w.wantWhy(tlsKey(shop), "did not validate "+shop+" within 5 minutes")
		w.Advance(70 * time.Minute)
		w.wantOrders(2)

		w.reportOrder(certificate.OrderStatus{Finalized: true})
		w.Advance(80 * time.Minute)
		w.wantWhy(tlsKey(shop), "did not complete the order within 5 minutes")
		w.ca.edit(func(s *caState) { s.progress = nil })
		w.Advance(11 * time.Minute)
		w.wantCertificate(tlsKey(shop), fromACME, shop)
		w.wantOrders(2)
	})
}

// While the CA reports a failed validation but keeps the order open, Troupe waits 10 minutes. It then backs off and
// places a new order.
func TestAnOrderWithARepeatableFailureIsReportedAndEnded(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME()
		w.reportOrder(certificate.OrderStatus{Unvalidated: shop, Problem: validationFailed.Problem})
		w.createIngress("shop", shop)
		w.changeLeader()
		w.wantWhy(tlsKey(shop), "the CA could not connect")
		w.wantEvent("shop", certificate.PortClosed)
		w.Advance(9 * time.Minute)
		w.wantOrders(1)
		w.Advance(6 * time.Minute)
		w.wantOrders(2)
	})
}

// The certificate lasts 9 hours, and its renewal fails until the last 30 minutes. The backoff would be hours by then,
// but shrinks to 15 minutes near the expiry.
func TestBackoffDoesNotOutlastAShortCertificate(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME()
		w.createIngress("shop", shop)
		w.ca.edit(func(s *caState) { s.advanceErr = validationFailed })
		w.Advance(certificateLifetime - 30*time.Minute)
		w.ca.edit(func(s *caState) { s.advanceErr = nil })
		w.Advance(30 * time.Minute)
		w.wantCertificate(tlsKey(shop), fromACME, shop)
	})
}

// The CNAME (alias) of a DNS-01 challenge must not make Troupe write a TXT record for another namespace's host.
func TestACNAMECannotLeadToAnotherNamespacesHost(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		other := newIngress("kube-public", "shop", "", shop)
		other.Spec.TLS = nil
		w.Put(other)
		w.configureACME("dns-provider", "cloudflare", "dns-token", "token", "dns-zones", "example.org", "dns-delegated", "team.test")
		w.ca.edit(func(s *caState) { s.alias, s.processing = shop, true })
		w.createIngress("team", "*.team.test")
		if w.wantWhy(tlsKey("*.team.test"), "belongs to another namespace"); len(w.ca.state().txt) > 0 {
			t.Error("a TXT record was written")
		}
		w.ca.edit(func(s *caState) { s.alias, s.processing = "team.example.org", false })
		w.Advance(3 * time.Minute)
		w.wantCertificate(tlsKey("*.team.test"), fromACME, "*.team.test")
	})
}

// Let's Encrypt limits the certificates per domain, so a namespace gets at most 40 a week for a shared one.
func TestANamespaceLeavesOthersAShareOfADomain(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME("directory", certificate.LetsEncrypt) // only a name: the fixture's CA serves every directory
		w.Put(newIngress("kube-public", "first", "", "first.example.org"))
		w.Advance(10 * time.Second)
		var hosts []string
		for i := range 45 {
			hosts = append(hosts, fmt.Sprintf("h%d.team.example.org", i))
		}
		many := w.createIngress("many", hosts...)
		w.wantOrders(1 + 40)

		w.remove(many) // frees nothing
		w.Advance(2 * certificate.LimitPeriod)
		w.changeLeader()
		w.Put(newIngress("kube-public", "second", "", "second.example.org"))
		w.createIngress("shop", shop, "elsewhere.test")
		// Two days (LimitPeriod) later, second.example.org and elsewhere.test are ordered, but shop still waits.
		w.wantOrders(1 + 40 + 2 + w.ca.state().renewals)
		w.wantWhy(tlsKey(shop), "its share of Let's Encrypt's limit for example.org")

		w.Advance(5 * certificate.LimitPeriod)
		w.wantCertificate(tlsKey(shop), fromACME, shop)
		// The controller stores a record for each certificate. Four are in use: first, second, shop and elsewhere.
		if left := w.records(); len(left) != 4 {
			t.Errorf("unused records are left after a week: %v, want 4", left)
		}
	})
}
