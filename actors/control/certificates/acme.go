package certificates

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/certificate"
)

// This file drives one certificate's ACME order. Each reconciliation takes one step and updates p.record, which is
// stored, so a new leader resumes the order. await runs a named network call in the background: done is false until
// a later reconciliation finds the result. repeatAfter delays the next call of that name.
//
// Problems are kept in three places. Order.Obstacle is what Troupe's own check of the challenges has found.
// Order.Status.Problem is what the CA reports, or that it is slow. The record's Failure is from a step that failed.

// stepOrder takes the next step of an ACME order. Each step is recorded before the next begins:
//
//	queued    the actor "orders" admits it within the namespace's limit
//	admitted  place it with the CA
//	placed    publish the challenges, and check them
//	checked   have the CA validate them, then finalize the order and download the certificate
func (p *reconciliation) stepOrder() {
	record, issuer := p.record, p.issuer
	// dnsHosts are validated by DNS-01, and the others by HTTP-01. The order starts over if the settings now select
	// other hosts, or no longer have the zone of a TXT record. Alias is where a CNAME redirects that record.
	dnsHosts := p.settings.ACME.DNS.Hosts(record.Namespace, record.Hosts)
	outsideZones := func(c certificate.Challenge) bool {
		return c.IsDNS() && p.settings.ACME.DNS.Zone(cmp.Or(c.Alias, c.Host)) == ""
	}
	configChanged := record.Order != nil && (!slices.Equal(record.Order.DNSHosts, dnsHosts) || slices.ContainsFunc(record.Order.Challenges, outsideZones))
	if configChanged {
		p.endOrder()
	}
	if len(record.Cleanup) > 0 { // a new order can reuse a challenge, whose record must not be deleted then
		record.Paused = "the TXT records of its previous order to be deleted" // what the certificate is waiting for
		return
	}
	if record.Order == nil {
		renewal := record.Issued != nil && record.Issued.Issuer == record.Issuer && slices.Equal(record.Issued.Hosts, record.Hosts)
		record.Order = &certificate.Order{Renewal: renewal, DNSHosts: dnsHosts}
		if renewal {
			// The first attempts at a renewal bypass the namespace's limit on orders. Later attempts queue like new orders.
			record.Issued.Renewals++
			record.Order.Admitted = record.Issued.Renewals <= exemptRenewals
		}
	}
	if !record.Order.Admitted {
		return // the actor "orders" admits it by updating the record
	}
	stored := p.ensureSharedSecret(accountKey, corev1.SecretTypeOpaque, func() (map[string][]byte, error) {
		key, err := issuer.NewKey()
		return map[string][]byte{corev1.TLSPrivateKeyKey: []byte(key)}, err
	})
	if stored == nil {
		return // the account key is not stored yet
	}
	account := certificate.Account{ACME: p.settings.ACME, Key: certificate.KeyPairOf(stored).Key}
	switch {
	case record.Order.URL == "":
		p.placeOrder(account)
	case record.Order.Validating.IsZero():
		p.selfCheck()
	default:
		p.pollOrder(account)
	}
}

// placeOrder creates the order at the CA, and records its challenges.
func (p *reconciliation) placeOrder(account certificate.Account) {
	issuer, order := p.issuer, p.record.Order
	hosts := p.record.Hosts
	replaces := "" // the certificate chain that the order renews
	if order.Renewal && p.record.Issued != nil {
		replaces = p.record.Issued.Chain
	}
	dnsHosts := order.DNSHosts
	placed, done, err := await(p, "place", func(ctx context.Context) (certificate.Placed, error) {
		return issuer.Place(ctx, account, hosts, dnsHosts, replaces)
	})
	if err == nil {
		err = p.checkAliases(placed.Challenges)
	}
	switch {
	case err != nil:
		p.recordFailure(err)
	case done:
		order.Placed = p.now
		order.URL = placed.URL
		order.Key = placed.Key
		order.Challenges = placed.Challenges
		p.repeatAfter("check "+order.URL, pollInterval(0)) // delays the first attempt of selfCheck's step
	}
}

// checkAliases keeps a CNAME from directing a TXT record to a host of another namespace.
func (p *reconciliation) checkAliases(challenges []certificate.Challenge) error {
	var aliases []string
	for _, c := range challenges {
		if c.Alias != "" {
			aliases = append(aliases, c.Alias)
		}
	}
	host := p.foreignHost(p.key.Namespace, aliases)
	if host == "" {
		return nil
	}
	p.endOrder() // the CA has counted this order, so the namespace's limit must count the next
	return &certificate.Error{Final: true, Problem: certificate.Problemf(certificate.WrongDNS,
		"a CNAME leads to _acme-challenge.%s, and that host belongs to another namespace: point the CNAME at an unused name", host)}
}

// selfCheck keeps the CA from validating a challenge that no node serves. A failed validation ends
// the order and counts against the CA's rate limits, whereas a self-check is free.
func (p *reconciliation) selfCheck() {
	record, order := p.record, p.record.Order
	issuer := p.issuer
	settings := p.settings.ACME
	challenges := order.Challenges
	cluster := p.challengeAddresses(p.request.addresses)
	step := "check " + order.URL
	elapsed := p.now.Sub(order.Placed)
	checked, done, _ := await(p, step, func(ctx context.Context) (certificate.Checked, error) {
		return issuer.Check(ctx, settings, challenges, cluster), nil
	})
	if !done {
		return
	}
	// Served means that the cluster or the primary DNS server answers every challenge. A failing check may then be
	// wrong, as behind a NAT gateway without hairpinning, so after a timeout the CA gets to try.
	validateAnyway := checked.Served && elapsed >= shortenNearExpiry(checkTimeout(order, record.Failure), record.Issued, p.now)
	if checked.Problem == nil || validateAnyway {
		order.Obstacle = checked.Problem
		order.Validating = p.now
		return
	}
	if elapsed >= checkGrace && (order.Obstacle == nil || *order.Obstacle != *checked.Problem) {
		order.Obstacle = checked.Problem
		p.events = p.warningEvent(record, *checked.Problem, p.now)
	}
	p.repeatAfter(step, pollInterval(elapsed))
}

// pollOrder takes the order through validation and finalization, until it yields a certificate, fails or times
// out.
func (p *reconciliation) pollOrder(account certificate.Account) {
	issuer := p.issuer
	o := *p.record.Order
	hosts := p.record.Hosts
	step := "advance " + o.URL
	elapsed := p.now.Sub(o.Validating)
	progress, done, err := await(p, step, func(ctx context.Context) (certificate.Progress, error) {
		return issuer.Advance(ctx, account, hosts, o)
	})
	// An unfinished order is given up soonest if validation keeps failing, later if a host's validation is merely
	// pending, and last if the CA just does not issue the certificate.
	switch {
	case !done:
	case err != nil:
		p.recordFailure(err)
	case progress.Chain != "":
		p.countIssuance()
		p.recordIssued(certificate.KeyPair{Chain: progress.Chain, Key: o.Key}, "") // only the local CA's certificate is passed along
	case progress.Problem.Reason != "" && elapsed > revalidationTimeout:
		p.recordFailure(&certificate.Error{Final: true, Problem: progress.Problem})
	case progress.Unvalidated != "" && elapsed > validationTimeout:
		p.recordFailure(&certificate.Error{Final: true, Problem: delayProblem(progress.OrderStatus, "an hour")})
	case elapsed > orderTimeout:
		p.recordFailure(&certificate.Error{Final: true, Problem: delayProblem(progress.OrderStatus, "a day")})
	default:
		p.recordStatus(progress.OrderStatus, elapsed)
		p.repeatAfter(step, orderPollInterval(elapsed, progress.RetryAfter))
	}
}

// recordStatus stores the result of a successful poll, and reports a new problem.
func (p *reconciliation) recordStatus(status certificate.OrderStatus, elapsed time.Duration) {
	r, o := p.record, p.record.Order
	// A failure since validation began is that of an earlier poll, which this one resolves. An older failure stays.
	if r.Failure != nil && !r.Failure.Since.Before(o.Validating) { // only polls have failed
		r.Failure = nil
	}
	if status.Finalized {
		o.Obstacle = nil // the CA has overruled the self-check
	}
	if status.Problem.Reason == "" && elapsed > slowOrder {
		status.Problem = delayProblem(status, "5 minutes")
	}
	if status.Problem.Reason != "" {
		status.Problem = withSelfCheck(status.Problem, o)
		if status.Problem.Reason != o.Status.Problem.Reason {
			p.events = p.warningEvent(r, status.Problem, p.now)
		}
	}
	o.Status = status
}

func delayProblem(status certificate.OrderStatus, limit string) certificate.Problem {
	if status.Unvalidated != "" {
		return certificate.Problemf(certificate.Failed, "the CA did not validate %s within %s and gives no reason: check that it can reach the host or its name servers", status.Unvalidated, limit)
	}
	return certificate.Problemf(certificate.Failed, "the CA did not complete the order within %s: check the CA's status and the hosts' CAA records", limit)
}

// withSelfCheck prefixes a problem of the CA with that of the order's self-check, without repeating advice.
func withSelfCheck(problem certificate.Problem, o *certificate.Order) certificate.Problem {
	if o.Obstacle == nil {
		return problem
	}
	added := slices.DeleteFunc(strings.Split(problem.Message, "; "), func(part string) bool { return strings.HasSuffix(o.Obstacle.Message, part) })
	return certificate.Problemf(o.Obstacle.Reason, "%s; %s", o.Obstacle.Message, strings.Join(added, "; "))
}

// endOrder forgets the order. The actor "orders" then withdraws its HTTP-01 challenges.
func (p *reconciliation) endOrder() {
	r := p.record
	if r.Order == nil {
		return
	}
	for _, c := range r.Order.Challenges {
		if c.IsDNS() {
			r.Cleanup = append(r.Cleanup, c)
		}
	}
	r.Order = nil
}

// cleanUp deletes the TXT records of past orders. It gives up soon, because they do no harm.
func (p *reconciliation) cleanUp() {
	r := p.record
	if len(r.Cleanup) == 0 {
		return
	}
	issuer, dns, challenges := p.issuer, p.settings.ACME.DNS, r.Cleanup
	step := "clean up " + certificate.Digest(fmt.Sprint(challenges))
	_, done, err := await(p, step, func(ctx context.Context) (struct{}, error) { return struct{}{}, issuer.CleanUp(ctx, dns, challenges) })
	if !done {
		return
	}
	if err != nil {
		attempts := p.repeatAfter(step, cleanupDelay)
		if attempts < cleanupAttempts {
			return
		}
	}
	r.Cleanup = nil
}

// followRenewalInfo moves the renewal into the window that the CA suggests (ACME Renewal Information), for example
// because the CA is about to revoke the certificate. If the query fails, the planned time stays.
func (p *reconciliation) followRenewalInfo() {
	issued := p.record.Issued
	fromCurrentACME := issued.Issuer != certificate.LocalIssuer && issued.Issuer == p.record.Issuer
	if !fromCurrentACME || len(p.record.Cleanup) > 0 || !p.reachedOrRequeue(issued.CheckAt) {
		return
	}
	issuer := p.issuer
	settings := p.settings.ACME
	chain := issued.Chain
	info, done, err := await(p, "renewal info "+certificate.Digest(chain), func(ctx context.Context) (certificate.RenewalInfo, error) {
		return issuer.RenewalInfo(ctx, settings, chain)
	})
	if !done {
		return
	}
	var retryAfter time.Duration
	if e, ok := errors.AsType[*certificate.Error](err); ok {
		retryAfter = e.RetryAfter
	} else if err == nil {
		retryAfter = info.RetryAfter
	}
	if err == nil && info.End.After(info.Start) {
		issued.RenewWithin(info.Start, info.End)
	}
	issued.CheckAt = p.now.Add(renewalInfoInterval(retryAfter))
}
