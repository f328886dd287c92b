package certificates

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/api/command"
)

const (
	// secretGrace gives a user time to create a Secret that an Ingress names.
	secretGrace = 5 * time.Second
	// retention is how long an unused ACME certificate is kept. An Ingress that is deleted and
	// re-created gets it back, and so stays within the CA's limit on duplicate certificates.
	retention = 24 * time.Hour
	maxHosts  = 100 // of one certificate
)

func newState(v view, issuer certificate.Issuer, key api.Key) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{view: v, issuer: issuer, key: key} }
}

// state decides about the certificate in one TLS Secret. Everything that a new leader needs is
// in the certificate's record; the fields here only pace the work.
type state struct {
	view
	issuer certificate.Issuer
	key    api.Key // of the TLS Secret

	tasks
	missingSince  time.Time // since when the Secret does not exist
	unusedSince   time.Time // since when this actor has seen the certificate unused
	blockingSince time.Time // since when cert-manager lacks a private key
}

// reconciliation is one call of Decide. Its steps edit record and collect the other changes.
type reconciliation struct {
	*state
	now     time.Time
	record  *certificate.Record
	tls     *corev1.Secret // nil if it does not exist
	request request

	settings certificate.Settings
	config   string // a digest of the settings and the local CA

	decision reconcile.Decision
	events   []command.Change
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) reconcile.Decision {
	stored := s.secret(recordKey(s.key))
	p := &reconciliation{state: s, now: now, record: certificate.RecordOf(stored), tls: s.secret(s.key), request: s.request(s.key)}
	if p.record == nil {
		p.record = &certificate.Record{Namespace: s.key.Namespace, Secret: s.key.Name}
	}
	var invalid error
	p.settings, invalid = s.view.settings()
	p.config = certificate.Digest(fmt.Sprint(p.settings), certificate.KeyPairOf(s.secret(localCAKey)).Chain)
	s.consumed, p.record.Paused = false, ""
	if !p.request.certManager.lacksKey {
		s.blockingSince = time.Time{}
	}
	p.correctTimes()

	closing := reconcile.Closing(s.hub, s.key.Namespace)
	switch {
	case closing:
		p.setTarget("", nil)
		p.record.Issued, p.record.Failure, p.record.Wait, p.record.Ordered = nil, nil, nil, nil
	case p.request.desired():
		p.maintain(invalid)
	case p.request.certManager.lacksKey:
		p.handOver()
	default:
		p.release()
	}
	p.cleanUp()
	p.record.Ordered = slices.DeleteFunc(p.record.Ordered, func(at time.Time) bool { return p.reached(at.Add(certificate.LimitPeriod)) })
	if w := p.record.Wait; w != nil && p.reached(w.RetryAt) {
		p.record.Wait = nil
	}

	d := p.decision
	if change, changed := p.save(stored); changed {
		d.Changes = slices.Concat([]command.Change{change}, d.Changes, p.events)
	}
	if len(d.Changes) == 0 {
		s.written()
	}
	return d
}

// save returns the change that stores the record, or deletes a record that has no further use.
func (p *reconciliation) save(stored *corev1.Secret) (change command.Change, changed bool) {
	r, updated := p.record, p.record.Store(stored)
	empty := len(r.Hosts) == 0 && r.Issued == nil && r.Failure == nil && r.Wait == nil && len(r.Cleanup) == 0 && len(r.Ordered) == 0
	switch {
	case stored == nil:
		return command.Change{Op: command.Create, Key: api.KeyOf(updated), Object: updated}, !empty
	case empty: // the TLS Secret is deleted first, because only the record leads to it
		return command.Change{Op: command.Purge, Key: api.KeyOf(stored), UID: stored.UID, Version: api.VersionOf(stored)}, len(p.decision.Changes) == 0
	}
	return command.Replace(stored, updated), !maps.EqualFunc(stored.Data, updated.Data, bytes.Equal)
}

// reached reports whether the time at has come. Otherwise it schedules another decision.
func (p *reconciliation) reached(at time.Time) bool {
	wait := at.Sub(p.now)
	if wait > 0 && (p.decision.Again == 0 || wait < p.decision.Again) {
		p.decision.Again = wait
	}
	return wait <= 0
}

func (p *reconciliation) write(c command.Change) { p.decision.Changes = append(p.decision.Changes, c) }

// release gives up a certificate that is not desired. It deletes the Secret only if that is
// Troupe's and no Ingress or Gateway refers to it.
func (p *reconciliation) release() {
	r := p.record
	p.setTarget("", nil)
	p.missingSince = time.Time{}
	if !r.Failure.MustWait(p.now) || p.reached(r.Failure.RetryAt) {
		r.Failure = nil
	}
	switch {
	case p.tls != nil && !certificate.Managed(p.tls):
		r.Issued = nil
	case p.request.referenced:
		if r.Unused = (time.Time{}); p.tls == nil {
			r.Issued = nil
		}
	default:
		if p.tls != nil && p.tls.DeletionTimestamp == nil {
			p.write(command.BeginDelete(p.tls, p.now))
		}
		if r.Issued == nil || p.tls == nil && r.Issued.Delivered { // a user has deleted the Secret
			r.Issued = nil
			return
		}
		if r.Unused.IsZero() {
			r.Unused, r.Issued.Delivered, p.unusedSince = p.now, false, p.now
		}
		p.unusedSince = cmp.Or(p.unusedSince, p.now) // r.Unused would count a step of the clock
		if r.Issued.Issuer == certificate.LocalIssuer || p.reached(p.unusedSince.Add(retention)) {
			r.Issued = nil
		}
	}
}

// setTarget records the desired certificate, and abandons an order for a different one.
func (p *reconciliation) setTarget(issuer string, hosts []string) {
	r := p.record
	if r.Issuer != issuer || !slices.Equal(r.Hosts, hosts) {
		p.endOrder()
	}
	if r.Issuer, r.Hosts, r.Ingress, r.Gateway = issuer, hosts, "", ""; len(hosts) > 0 {
		r.Ingress, r.Gateway = p.request.oldest.names()
		r.Unused = time.Time{}
	}
}

func (p *reconciliation) target() string {
	return certificate.Digest(append([]string{p.record.Issuer}, p.record.Hosts...)...)
}

// maintain keeps a valid certificate for the requested hosts in the Secret.
func (p *reconciliation) maintain(invalidSettings error) {
	r := p.record
	switch {
	case invalidSettings != nil && !p.request.local:
		p.setTarget(r.Issuer, p.request.hosts)
		p.deliver()
		p.block("Secret kube-system/%s is invalid: %v", certificate.SettingsSecret, invalidSettings)
		return
	case p.settings.Mode == certificate.ModeACME && !p.request.local:
		p.setTarget(p.settings.ACME.Directory, p.request.hosts)
	default:
		p.setTarget(certificate.LocalIssuer, p.request.hosts)
	}
	if f := r.Failure; f != nil {
		targetChanged := f.Target != p.target()
		retryWithNewConfig := f.Config != p.config && !f.MustWait(p.now)
		if targetChanged || retryWithNewConfig {
			r.Failure = nil
		}
	}
	if p.request.certManager.abandoned {
		p.inherit()
	}
	if !p.deliver() {
		return
	}
	if !p.due() {
		p.endOrder()
		r.Failure = nil
		p.followRenewalInfo()
		return
	}
	if p.renewInterim() || !p.mayIssue() {
		return
	}
	if r.Issuer == certificate.LocalIssuer {
		p.signLocally()
	} else {
		p.order()
	}
}

// deliver copies the issued certificate to the Secret. It returns false while that is pending.
func (p *reconciliation) deliver() bool {
	r := p.record
	if p.tls != nil {
		p.missingSince = time.Time{}
	} else if p.missingSince.IsZero() {
		p.missingSince = p.now
	}
	if i := r.Issued; i != nil && p.tls == nil {
		outdated := !slices.Equal(i.Hosts, r.Hosts) || !i.Expires.After(p.now)
		if i.Delivered || outdated {
			r.Issued = nil
		}
	}
	switch {
	case p.tls == nil && p.request.named && !p.reached(p.missingSince.Add(secretGrace)):
		r.Paused = "a few seconds, in case the Secret is about to be created"
		return false
	case p.tls != nil && p.tls.DeletionTimestamp != nil:
		r.Paused = "the finalizers of the deleted Secret to be removed"
		return false
	case r.Issued == nil:
		return true
	}
	desired := r.Issued.Secret(p.key.Namespace, p.key.Name, p.tls)
	if p.request.certManager.annotation != "" {
		desired.Annotations[issuerGroupAnnotation] = "troupe.sh"
	}
	switch {
	case p.tls == nil:
		p.write(command.Change{Op: command.Create, Key: p.key, Object: desired})
	case certificate.KeyPairOf(p.tls) != r.Issued.KeyPair:
		p.write(command.Replace(p.tls, desired))
	default:
		r.Issued.Delivered = true
		return true
	}
	return false
}

// due reports whether a new certificate is needed now.
func (p *reconciliation) due() bool {
	r, i := p.record, p.record.Issued
	switch {
	case i == nil || !slices.Equal(i.Hosts, r.Hosts):
		return true
	case i.Issuer == certificate.LocalIssuer && i.CA != certificate.KeyPairOf(p.secret(localCAKey)).Chain:
		return true
	case i.Issuer == certManagerIssuer:
	case i.Issuer != r.Issuer && (r.Issuer != certificate.LocalIssuer || p.request.local):
		return true // but a cluster that turns ACME off keeps its trusted certificates until their renewal
	}
	return p.reached(i.RenewAt)
}

// mayIssue reports whether the request is acceptable and the backoff has passed.
func (p *reconciliation) mayIssue() bool {
	r := p.record
	if w := r.Wait; w != nil && w.Issuer == r.Issuer && w.MustWait(p.now) && !r.Failure.MustWait(p.now) {
		r.Failure = new(w.Failure)
		r.Failure.Target, r.Failure.Config = p.target(), p.config
	}
	dnsHosts := p.settings.ACME.DNS.Hosts(r.Namespace, r.Hosts)
	wildcard := slices.IndexFunc(r.Hosts, func(host string) bool { return isWildcard(host) && !slices.Contains(dnsHosts, host) })
	switch {
	case len(r.Hosts) > maxHosts:
		p.block("it has %d hosts, and the limit is %d: use several Secrets", p.request.hostCount, maxHosts)
	case wildcard >= 0 && r.Issuer != certificate.LocalIssuer:
		p.block("the wildcard host %s needs DNS-01, which is not configured for its zone and namespace: see \"troupe https acme --help\"", r.Hosts[wildcard])
	case !p.serving(p.request.oldest):
		r.Paused = "the ingress to serve on a node"
	default:
		return r.Failure == nil || p.reached(r.Failure.RetryAt)
	}
	return false
}

// ensure returns a Secret that all certificates share, or nil while it is being created.
// Of the actors that create it concurrently, one succeeds.
func (p *reconciliation) ensure(key api.Key, kind corev1.SecretType, generate func() (map[string][]byte, error)) *corev1.Secret {
	if stored := p.secret(key); stored != nil {
		return stored
	}
	data, done, err := await(p, "generate "+key.Name, func(context.Context) (map[string][]byte, error) { return generate() })
	switch {
	case err != nil:
		p.fail(err)
	case done:
		p.write(command.Change{Op: command.Create, Key: key, Object: certificate.NewSystemSecret(key.Name, kind, data)})
	}
	return nil
}

// accept records a new certificate. The next decision delivers it.
func (p *reconciliation) accept(pair certificate.KeyPair, localCA string) {
	r := p.record
	issued, err := certificate.NewIssued(pair, r.Hosts, r.Issuer, p.now)
	if err != nil {
		p.fail(&certificate.Error{Final: true, Problem: certificate.Problemf(certificate.Failed, "%v", err)})
		return
	}
	p.endOrder()
	issued.CA, r.Issued, r.Failure = localCA, issued, nil
	from := r.Issuer
	if from == certificate.LocalIssuer {
		from = "the local CA"
	}
	p.events = p.event(r, corev1.EventTypeNormal, "CertificateIssued", fmt.Sprintf("Obtained the certificate for Secret %s from %s, valid until %s for %s",
		r.Secret, from, formatExpiry(issued, p.now), strings.Join(r.Hosts, ", ")), p.now)
}

// block records a problem that only a change of configuration can solve.
func (p *reconciliation) block(format string, args ...any) {
	r, problem := p.record, certificate.Problemf(certificate.Misconfigured, format, args...)
	p.endOrder()
	mustWait := r.Failure.MustWait(p.now) && !p.reached(r.Failure.RetryAt)
	alreadyRecorded := r.Failure != nil && r.Failure.Problem == problem
	if mustWait || alreadyRecorded {
		return
	}
	r.Failure = &certificate.Failure{Problem: problem, Since: p.now, Target: p.target(), Config: p.config}
	p.events = p.warning(r, problem, p.now)
}

// fail records a failed attempt and its backoff.
func (p *reconciliation) fail(err error) {
	e, ok := errors.AsType[*certificate.Error](err)
	if !ok {
		e = &certificate.Error{Problem: certificate.Problemf(certificate.Failed, "%v", err)}
	}
	r := p.record
	if r.Failure == nil {
		r.Failure = &certificate.Failure{Since: p.now}
	}
	f := r.Failure
	f.Problem, f.Target, f.Config = e.Problem, p.target(), p.config
	wait := retryDelay(e, f.Count)
	if e.Reason != certificate.RateLimited {
		wait = beforeExpiry(wait, r.Issued, p.now)
	}
	if o := r.Order; e.Final && o != nil && o.URL != "" {
		// The next order waits for its own self-check, so it can be placed soon.
		if o.Obstacle != nil || o.Validating.Sub(o.Placed) > time.Hour {
			wait = reorderDelay
		}
		if o.Obstacle != nil {
			f.Confirmed++
			f.Problem = withSelfCheck(e.Problem, o)
		}
		p.endOrder()
	}
	if r.Order != nil {
		r.Order.Status.Problem = certificate.Problem{} // f is newer
	}
	f.Count++
	f.Mandatory = e.RetryAfter > 0 || e.Reason == certificate.RateLimited
	f.RetryAt = p.now.Add(max(wait, min(e.RetryAfter, maxRetryAfter)))
	if f.Mandatory {
		r.Wait = &certificate.Wait{Issuer: r.Issuer, Failure: *f}
	}
	p.events = p.warning(r, f.Problem, p.now)
}
