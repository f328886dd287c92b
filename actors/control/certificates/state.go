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
// in the certificate's record, a Secret in kube-system; the fields here only pace the work.
type state struct {
	view   // read access to the cluster state
	issuer certificate.Issuer
	key    api.Key // of the TLS Secret

	tasks                   // the calls to the issuer, which run in the background
	missingSince  time.Time // since when the Secret does not exist
	unusedSince   time.Time // since when this actor has seen the certificate unused
	blockingSince time.Time // since when cert-manager lacks a private key
}

// reconciliation is one call of Decide. Its steps edit record and collect the other changes.
type reconciliation struct {
	*state
	now       time.Time
	record    *certificate.Record
	tlsSecret *corev1.Secret // nil if it does not exist
	request   request        // what the Ingresses and Gateways ask of the Secret

	settings     certificate.Settings
	configDigest string // a digest of the settings and the local CA

	decision reconcile.Decision
	events   []command.Change
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) reconcile.Decision {
	stored := s.secret(recordKey(s.key))
	p := &reconciliation{state: s, now: now, record: certificate.RecordOf(stored), tlsSecret: s.secret(s.key), request: s.requestFor(s.key)}
	if p.record == nil {
		p.record = &certificate.Record{Namespace: s.key.Namespace, Secret: s.key.Name}
	}
	if issued := p.record.Issued; issued != nil {
		issued.Hosts = withoutCovered(issued.Hosts) // earlier releases included them, and their certificates still serve
	}
	var invalid error
	p.settings, invalid = s.view.settings()
	p.configDigest = certificate.Digest(fmt.Sprint(p.settings), certificate.KeyPairOf(s.secret(localCAKey)).Chain)
	s.consumed = false   // this decision has not used a task's outcome yet
	p.record.Paused = "" // a step that still waits sets it again
	if !p.request.certManager.lacksKey {
		s.blockingSince = time.Time{}
	}
	p.correctTimes()

	closing := reconcile.Closing(s.hub, s.key.Namespace) // the namespace is terminating or gone
	switch {
	case closing:
		p.setTarget("", nil)
		p.record.Issued, p.record.Failure, p.record.Wait, p.record.Ordered = nil, nil, nil, nil
		p.record.Issuances = nil
	case p.request.desired():
		// An Ingress or Gateway needs the certificate, and neither a user nor another issuer provides it.
		p.maintain(invalid)
	case p.request.certManager.lacksKey:
		// cert-manager is to take the Secret over, but has no private key yet. Troupe's key may be what blocks it.
		p.handOver()
	default:
		p.releaseCertificate()
	}
	p.cleanUp()
	// Forget the orders that no longer count against the namespace's limit, and an expired wait.
	p.record.Ordered = slices.DeleteFunc(p.record.Ordered, func(at time.Time) bool { return p.reachedOrRequeue(at.Add(certificate.LimitPeriod)) })
	p.record.Issuances = slices.DeleteFunc(p.record.Issuances, func(i certificate.Issuance) bool { return p.reachedOrRequeue(i.At.Add(domainPeriod)) })
	if w := p.record.Wait; w != nil && p.reachedOrRequeue(w.RetryAt) {
		p.record.Wait = nil
	}

	d := p.decision
	if change, changed := p.save(stored); changed {
		d.Changes = slices.Concat([]command.Change{change}, d.Changes, p.events)
	}
	if len(d.Changes) == 0 {
		s.dropConsumedOutcome()
	}
	return d
}

// save returns the change that stores the record, or deletes a record that has no further use.
func (p *reconciliation) save(stored *corev1.Secret) (change command.Change, changed bool) {
	r := p.record
	updated := p.record.Store(stored)
	counted := len(r.Ordered) > 0 || len(r.Issuances) > 0
	inUse := len(r.Hosts) > 0 || r.Issued != nil
	unfinished := r.Failure != nil || r.Wait != nil || len(r.Cleanup) > 0
	empty := !inUse && !unfinished && !counted
	switch {
	case stored == nil:
		return command.Change{Op: command.Create, Key: api.KeyOf(updated), Object: updated}, !empty
	case empty: // the TLS Secret is deleted first, because only the record leads to it
		return command.Change{Op: command.Purge, Key: api.KeyOf(stored), UID: stored.UID, Version: api.VersionOf(stored)}, len(p.decision.Changes) == 0
	}
	return command.Replace(stored, updated), !maps.EqualFunc(stored.Data, updated.Data, bytes.Equal)
}

// reachedOrRequeue reports whether the time at has come. Otherwise it schedules another decision.
func (p *reconciliation) reachedOrRequeue(at time.Time) bool {
	wait := at.Sub(p.now)
	if wait > 0 && (p.decision.Again == 0 || wait < p.decision.Again) {
		p.decision.Again = wait
	}
	return wait <= 0
}

func (p *reconciliation) write(c command.Change) { p.decision.Changes = append(p.decision.Changes, c) }

// releaseCertificate gives up a certificate that is not desired. It deletes the Secret only if that is
// Troupe's and no Ingress or Gateway refers to it.
func (p *reconciliation) releaseCertificate() {
	record := p.record
	p.setTarget("", nil)
	p.missingSince = time.Time{}
	// A Failure is kept only while the CA forbids another attempt.
	if !record.Failure.MustWait(p.now) || p.reachedOrRequeue(record.Failure.RetryAt) {
		record.Failure = nil
	}
	switch {
	case p.tlsSecret != nil && !certificate.Managed(p.tlsSecret):
		record.Issued = nil
	case p.request.referenced:
		// The Secret is still in use, for example by an Ingress of another controller. It stays, but is not renewed.
		record.Unused = time.Time{}
		if p.tlsSecret == nil {
			record.Issued = nil
		}
	default:
		if p.tlsSecret != nil && p.tlsSecret.DeletionTimestamp == nil {
			p.write(command.BeginDelete(p.tlsSecret, p.now))
		}
		if record.Issued == nil || p.tlsSecret == nil && record.Issued.Delivered { // a user has deleted the Secret
			record.Issued = nil
			return
		}
		if record.Unused.IsZero() {
			record.Unused = p.now
			// Troupe deletes this Secret itself. The next decision must not take that for a user's deletion and drop the
			// certificate.
			record.Issued.Delivered = false
			p.unusedSince = p.now
		}
		// Retention counts from this in-memory time, because record.Unused is affected by jumps of the wall clock.
		p.unusedSince = cmp.Or(p.unusedSince, p.now)
		if record.Issued.Issuer == certificate.LocalIssuer || p.reachedOrRequeue(p.unusedSince.Add(retention)) {
			record.Issued = nil
		}
	}
}

// setTarget records the desired certificate, and abandons an order for a different one.
func (p *reconciliation) setTarget(issuer string, hosts []string) {
	r := p.record
	if r.Issuer != issuer || !slices.Equal(r.Hosts, hosts) {
		p.endOrder()
	}
	r.Issuer, r.Hosts = issuer, hosts
	r.Ingress, r.Gateway = "", ""
	if len(hosts) > 0 {
		r.Ingress, r.Gateway = p.request.oldest.names()
		r.Unused = time.Time{}
	}
}

// targetDigest identifies the desired certificate by its issuer and hosts.
func (p *reconciliation) targetDigest() string {
	return certificate.Digest(append([]string{p.record.Issuer}, p.record.Hosts...)...)
}

// maintain keeps a valid certificate for the requested hosts in the Secret.
func (p *reconciliation) maintain(invalidSettings error) {
	record := p.record
	switch {
	case invalidSettings != nil && !p.request.useLocalCA:
		p.setTarget(record.Issuer, p.request.hosts)
		p.deliverToSecret()
		p.recordMisconfiguration("Secret kube-system/%s is invalid: %v", certificate.SettingsSecret, invalidSettings)
		return
	case p.settings.Mode == certificate.ModeACME && !p.request.useLocalCA:
		p.setTarget(p.settings.ACME.Directory, p.request.hosts)
	default:
		p.setTarget(certificate.LocalIssuer, p.request.hosts)
	}
	if f := record.Failure; f != nil {
		targetChanged := f.Target != p.targetDigest()
		retryWithNewConfig := f.Config != p.configDigest && !f.MustWait(p.now)
		if targetChanged || retryWithNewConfig {
			record.Failure = nil
		}
	}
	// If cert-manager wrote the Secret and was then uninstalled, its certificate is served until Troupe renews it.
	if p.request.certManager.abandoned {
		p.inherit()
	}
	if !p.deliverToSecret() {
		return
	}
	if !p.needsCertificate() {
		p.endOrder()
		record.Failure = nil
		p.followRenewalInfo()
		return
	}
	// After a switch to ACME, the local CA's certificate is served until the order succeeds. The order pauses while
	// renewInterim renews that certificate.
	if p.renewInterim() || !p.mayIssue() {
		return
	}
	if record.Issuer == certificate.LocalIssuer {
		p.signLocally()
	} else {
		p.stepOrder()
	}
}

// deliverToSecret copies the issued certificate to the Secret. It returns false while that is pending.
func (p *reconciliation) deliverToSecret() bool {
	record := p.record
	if p.tlsSecret != nil {
		p.missingSince = time.Time{}
	} else if p.missingSince.IsZero() {
		p.missingSince = p.now
	}
	if i := record.Issued; i != nil && p.tlsSecret == nil {
		outdated := !slices.Equal(i.Hosts, record.Hosts) || !i.Expires.After(p.now)
		// Delivered means that the Secret once held this certificate, so a user has deleted the Secret to get a new key.
		if i.Delivered || outdated {
			record.Issued = nil
		}
	}
	switch {
	case p.tlsSecret == nil && p.request.namedByUser && !p.reachedOrRequeue(p.missingSince.Add(secretGrace)):
		record.Paused = "a few seconds, in case the Secret is about to be created"
		return false
	case p.tlsSecret != nil && p.tlsSecret.DeletionTimestamp != nil:
		record.Paused = "the finalizers of the deleted Secret to be removed"
		return false
	case record.Issued == nil:
		return true
	}
	desired := record.Issued.Secret(p.key.Namespace, p.key.Name, p.tlsSecret)
	if p.request.certManager.annotation != "" {
		// Naming a foreign issuer makes cert-manager replace this certificate instead of adopting it.
		desired.Annotations[issuerGroupAnnotation] = "troupe.sh"
	}
	switch {
	case p.tlsSecret == nil:
		p.write(command.Change{Op: command.Create, Key: p.key, Object: desired})
	case certificate.KeyPairOf(p.tlsSecret) != record.Issued.KeyPair:
		p.write(command.Replace(p.tlsSecret, desired))
	default:
		record.Issued.Delivered = true
		return true
	}
	return false
}

// needsCertificate reports whether a new certificate is needed now.
func (p *reconciliation) needsCertificate() bool {
	r, issued := p.record, p.record.Issued
	switch {
	case issued == nil || !slices.Equal(issued.Hosts, r.Hosts):
		return true
	case issued.Issuer == certificate.LocalIssuer && issued.CA != certificate.KeyPairOf(p.secret(localCAKey)).Chain:
		return true // the local CA was replaced
	case issued.Issuer == certManagerIssuer: // inherited from cert-manager, and served until its renewal
	case issued.Issuer != r.Issuer && (r.Issuer != certificate.LocalIssuer || p.request.useLocalCA):
		// The issuer has changed. A cluster that merely turns ACME off is excepted: it keeps its trusted
		// certificates until their renewal.
		return true
	}
	return p.reachedOrRequeue(issued.RenewAt)
}

// mayIssue reports whether the request is acceptable and the backoff has passed.
func (p *reconciliation) mayIssue() bool {
	record := p.record
	// A wait that this CA has demanded still applies after the Failure was reset, as by a change of hosts.
	wait := record.Wait
	issuerDemandsWait := wait != nil && wait.Issuer == record.Issuer && wait.MustWait(p.now)
	if issuerDemandsWait && !record.Failure.MustWait(p.now) {
		record.Failure = new(wait.Failure)
		record.Failure.Target, record.Failure.Config = p.targetDigest(), p.configDigest
	}
	dnsHosts := p.settings.ACME.DNS.Hosts(record.Namespace, record.Hosts)
	wildcard := slices.IndexFunc(record.Hosts, func(host string) bool { return isWildcard(host) && !slices.Contains(dnsHosts, host) })
	switch {
	case len(record.Hosts) > maxHosts:
		p.recordMisconfiguration("it has %d hosts, and the limit is %d: use several Secrets", p.request.hostCount, maxHosts)
	case wildcard >= 0 && record.Issuer != certificate.LocalIssuer:
		p.recordMisconfiguration("the wildcard host %s needs DNS-01, which is not configured for its zone and namespace: see \"troupe https acme --help\"", record.Hosts[wildcard])
	case !p.canServe(p.request.oldest):
		record.Paused = "the ingress to serve on a node"
	default:
		return record.Failure == nil || p.reachedOrRequeue(record.Failure.RetryAt)
	}
	return false
}

// ensureSharedSecret returns a Secret that all certificates share, or nil while it is being created.
// Of the actors that create it concurrently, one succeeds.
func (p *reconciliation) ensureSharedSecret(key api.Key, kind corev1.SecretType, generate func() (map[string][]byte, error)) *corev1.Secret {
	if stored := p.secret(key); stored != nil {
		return stored
	}
	data, done, err := await(p, "generate "+key.Name, func(context.Context) (map[string][]byte, error) { return generate() })
	switch {
	case err != nil:
		p.recordFailure(err)
	case done:
		p.write(command.Change{Op: command.Create, Key: key, Object: certificate.NewSystemSecret(key.Name, kind, data)})
	}
	return nil
}

// recordIssued records a new certificate. The next decision delivers it.
func (p *reconciliation) recordIssued(pair certificate.KeyPair, localCA string) {
	r := p.record
	issued, err := certificate.NewIssued(pair, r.Hosts, r.Issuer, p.now)
	if err != nil {
		p.recordFailure(&certificate.Error{Final: true, Problem: certificate.Problemf(certificate.Failed, "%v", err)})
		return
	}
	p.endOrder()
	issued.CA = localCA
	r.Issued = issued
	r.Failure = nil
	from := r.Issuer
	if from == certificate.LocalIssuer {
		from = "the local CA"
	}
	p.events = p.event(r, corev1.EventTypeNormal, "CertificateIssued", fmt.Sprintf("Obtained the certificate for Secret %s from %s, valid until %s for %s",
		r.Secret, from, formatExpiry(issued, p.now), strings.Join(r.Hosts, ", ")), p.now)
}

// recordMisconfiguration records a problem that only a change of configuration can solve.
func (p *reconciliation) recordMisconfiguration(format string, args ...any) {
	r := p.record
	problem := certificate.Problemf(certificate.Misconfigured, format, args...)
	p.endOrder()
	mustWait := r.Failure.MustWait(p.now) && !p.reachedOrRequeue(r.Failure.RetryAt)
	alreadyRecorded := r.Failure != nil && r.Failure.Problem == problem
	if mustWait || alreadyRecorded {
		return
	}
	r.Failure = &certificate.Failure{Problem: problem, Since: p.now, Target: p.targetDigest(), Config: p.configDigest}
	p.events = p.warningEvent(r, problem, p.now)
}

// recordFailure records a failed attempt and its backoff.
func (p *reconciliation) recordFailure(err error) {
	e, ok := errors.AsType[*certificate.Error](err)
	if !ok {
		e = &certificate.Error{Problem: certificate.Problemf(certificate.Failed, "%v", err)}
	}
	record := p.record
	if record.Failure == nil {
		record.Failure = &certificate.Failure{Since: p.now}
	}
	failure := record.Failure
	failure.Problem = e.Problem
	failure.Target = p.targetDigest()
	failure.Config = p.configDigest
	wait := retryDelay(e, failure.Count)
	if e.Reason != certificate.RateLimited {
		wait = shortenNearExpiry(wait, record.Issued, p.now)
	}
	if o := record.Order; e.Final && o != nil && o.URL != "" {
		// The next order waits for its own self-check, so it can be placed soon.
		if o.Obstacle != nil || o.Validating.Sub(o.Placed) > time.Hour {
			wait = reorderDelay
		}
		if o.Obstacle != nil { // the self-check had failed, and the CA has now confirmed that
			failure.Confirmed++
			failure.Problem = withSelfCheck(e.Problem, o)
		}
		p.endOrder()
	}
	if record.Order != nil {
		record.Order.Status.Problem = certificate.Problem{} // superseded by failure.Problem
	}
	failure.Count++
	failure.Mandatory = e.RetryAfter > 0 || e.Reason == certificate.RateLimited
	failure.RetryAt = p.now.Add(max(wait, min(e.RetryAfter, maxRetryAfter)))
	if failure.Mandatory {
		record.Wait = &certificate.Wait{Issuer: record.Issuer, Failure: *failure}
	}
	p.events = p.warningEvent(record, failure.Problem, p.now)
}
