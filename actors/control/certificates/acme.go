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

// order takes the next step of an ACME order. Each step is recorded before the next begins:
//
//	queued    the actor "orders" admits it within the namespace's limit
//	admitted  place it with the CA
//	placed    publish the challenges, and check them
//	checked   have the CA validate them, then finalize the order and download the certificate
func (p *reconciliation) order() {
	r, issuer := p.record, p.issuer
	dnsHosts := p.settings.ACME.DNS.Hosts(r.Namespace, r.Hosts)
	outsideZones := func(c certificate.Challenge) bool {
		return c.IsDNS() && p.settings.ACME.DNS.Zone(cmp.Or(c.Alias, c.Host)) == ""
	}
	configChanged := r.Order != nil && (!slices.Equal(r.Order.DNSHosts, dnsHosts) || slices.ContainsFunc(r.Order.Challenges, outsideZones))
	if configChanged {
		p.endOrder()
	}
	if len(r.Cleanup) > 0 { // a new order can reuse a challenge, whose record must not be deleted then
		r.Paused = "the TXT records of its previous order to be deleted"
		return
	}
	if r.Order == nil {
		renewal := r.Issued != nil && r.Issued.Issuer == r.Issuer && slices.Equal(r.Issued.Hosts, r.Hosts)
		r.Order = &certificate.Order{Renewal: renewal, DNSHosts: dnsHosts}
		if renewal {
			r.Issued.Renewals++
			r.Order.Admitted = r.Issued.Renewals <= exemptRenewals
		}
	}
	if !r.Order.Admitted {
		return
	}
	stored := p.ensure(accountKey, corev1.SecretTypeOpaque, func() (map[string][]byte, error) {
		key, err := issuer.NewKey()
		return map[string][]byte{corev1.TLSPrivateKeyKey: []byte(key)}, err
	})
	if stored == nil {
		return
	}
	account := certificate.Account{ACME: p.settings.ACME, Key: certificate.KeyPairOf(stored).Key}
	switch {
	case r.Order.URL == "":
		p.place(account)
	case r.Order.Validating.IsZero():
		p.check()
	default:
		p.advance(account)
	}
}

func (p *reconciliation) place(account certificate.Account) {
	issuer, o, hosts, replaces := p.issuer, p.record.Order, p.record.Hosts, ""
	if o.Renewal && p.record.Issued != nil {
		replaces = p.record.Issued.Chain
	}
	dnsHosts := o.DNSHosts
	placed, done, err := await(p, "place", func(ctx context.Context) (certificate.Placed, error) {
		return issuer.Place(ctx, account, hosts, dnsHosts, replaces)
	})
	if err == nil {
		err = p.checkAliases(placed.Challenges)
	}
	switch {
	case err != nil:
		p.fail(err)
	case done:
		o.Placed, o.URL, o.Key, o.Challenges = p.now, placed.URL, placed.Key, placed.Challenges
		p.repeat("check "+o.URL, pollInterval(0))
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

// check keeps the CA from validating a challenge that no node serves. A failed validation ends
// the order and counts against the CA's rate limits, whereas a self-check is free.
func (p *reconciliation) check() {
	r, o := p.record, p.record.Order
	issuer, settings, challenges, cluster := p.issuer, p.settings.ACME, o.Challenges, p.cluster(p.request.addresses)
	step, elapsed := "check "+o.URL, p.now.Sub(o.Placed)
	checked, done, _ := await(p, step, func(ctx context.Context) (certificate.Checked, error) {
		return issuer.Check(ctx, settings, challenges, cluster), nil
	})
	if !done {
		return
	}
	validateAnyway := checked.Served && elapsed >= beforeExpiry(checkTimeout(o, r.Failure), r.Issued, p.now)
	if checked.Problem == nil || validateAnyway {
		o.Obstacle, o.Validating = checked.Problem, p.now
		return
	}
	if elapsed >= checkGrace && (o.Obstacle == nil || *o.Obstacle != *checked.Problem) {
		o.Obstacle, p.events = checked.Problem, p.warning(r, *checked.Problem, p.now)
	}
	p.repeat(step, pollInterval(elapsed))
}

func (p *reconciliation) advance(account certificate.Account) {
	issuer, o, hosts := p.issuer, *p.record.Order, p.record.Hosts
	step, elapsed := "advance "+o.URL, p.now.Sub(o.Validating)
	progress, done, err := await(p, step, func(ctx context.Context) (certificate.Progress, error) {
		return issuer.Advance(ctx, account, hosts, o)
	})
	switch {
	case !done:
	case err != nil:
		p.fail(err)
	case progress.Chain != "":
		p.accept(certificate.KeyPair{Chain: progress.Chain, Key: o.Key}, "")
	case progress.Problem.Reason != "" && elapsed > revalidationTimeout:
		p.fail(&certificate.Error{Final: true, Problem: progress.Problem})
	case progress.Unvalidated != "" && elapsed > validationTimeout:
		p.fail(&certificate.Error{Final: true, Problem: delayProblem(progress.OrderStatus, "an hour")})
	case elapsed > orderTimeout:
		p.fail(&certificate.Error{Final: true, Problem: delayProblem(progress.OrderStatus, "a day")})
	default:
		p.recordStatus(progress.OrderStatus, elapsed)
		p.repeat(step, orderPollInterval(elapsed, progress.RetryAfter))
	}
}

// recordStatus stores the result of a successful poll, and reports a new problem.
func (p *reconciliation) recordStatus(status certificate.OrderStatus, elapsed time.Duration) {
	r, o := p.record, p.record.Order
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
		if status.Problem = withSelfCheck(status.Problem, o); status.Problem.Reason != o.Status.Problem.Reason {
			p.events = p.warning(r, status.Problem, p.now)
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
	if done && (err == nil || p.repeat(step, cleanupDelay) >= cleanupAttempts) {
		r.Cleanup = nil
	}
}

// followRenewalInfo moves the renewal into the window that the CA suggests, for example because
// the CA is about to revoke the certificate.
func (p *reconciliation) followRenewalInfo() {
	issued := p.record.Issued
	fromCurrentACME := issued.Issuer != certificate.LocalIssuer && issued.Issuer == p.record.Issuer
	if !fromCurrentACME || len(p.record.Cleanup) > 0 || !p.reached(issued.CheckAt) {
		return
	}
	issuer, settings, chain := p.issuer, p.settings.ACME, issued.Chain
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
