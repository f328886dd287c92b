package issuer

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"github.com/troupe-sh/troupe/api/certificate"
)

const (
	requestTimeout  = 90 * time.Second // step-ca validates a host before it responds
	callTimeout     = 5 * time.Minute  // an order of 100 hosts takes 200 requests
	maxResponse     = 1 << 20
	throttleRetries = 3
)

// session is a client of one ACME server.
type session struct {
	settings certificate.ACME
	client   *acme.Client

	// Issuer.registering guards these.
	key     string       // the account's private key, in PEM
	account acme.Account // registered with key
}

// sessionFor returns the cached session, or a new one if the settings have changed.
func (i *Issuer) sessionFor(settings certificate.ACME) *session {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.session != nil && reflect.DeepEqual(i.session.settings, settings) {
		return i.session
	}
	config := &tls.Config{}
	if settings.CABundle != "" {
		config.RootCAs = x509.NewCertPool()
		config.RootCAs.AppendCertsFromPEM([]byte(settings.CABundle))
	}
	base := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: config, IdleConnTimeout: requestTimeout, MaxIdleConnsPerHost: maxCalls}
	i.session = &session{settings: settings, client: &acme.Client{
		Directory: settings.Directory, UserAgent: i.options.UserAgent,
		HTTPClient:  &http.Client{Transport: transport{base}, Timeout: requestTimeout},
		PollTimeout: -1, // the caller of Advance polls
	}}
	return i.session
}

// callCA runs the requests of one step, and returns the Retry-After of the CA's last response.
func (i *Issuer) callCA(ctx context.Context, settings certificate.ACME, f func(context.Context, *session) error) (time.Duration, error) {
	if err := i.callSlots.acquire(ctx); err != nil {
		return 0, err
	}
	defer i.callSlots.release(ctx)
	last := new(lastResponse)
	ctx, cancel := context.WithTimeout(context.WithValue(ctx, lastResponseKey{}, last), callTimeout)
	defer cancel()
	s := i.sessionFor(settings)
	err := f(ctx, s)
	if err == nil {
		return last.retryAfter, nil
	}
	if isProblem(err, acme.ProblemTypeAccountDoesNotExist) { // the CA has lost its data: register again
		i.mu.Lock()
		i.session = nil
		i.mu.Unlock()
	}
	return 0, classifyError(err, *last)
}

// account returns the account of a key, and registers it if the CA does not know it.
func (i *Issuer) account(ctx context.Context, s *session, keyPEM string) (acme.Account, error) {
	if err := i.registering.acquire(ctx); err != nil {
		return acme.Account{}, err
	}
	defer i.registering.release(ctx)
	if s.key != keyPEM || s.account.Location == "" {
		account, err := s.register(ctx, keyPEM)
		if err != nil {
			return acme.Account{}, err
		}
		if account.Location == "" {
			return account, errors.New("the response for the account has no Location header: check any proxy in front of the CA")
		}
		s.key, s.account = keyPEM, account
	}
	return s.account, nil
}

// register looks up the key's account at the CA and creates it if necessary. Some CAs require an external
// account binding (EAB), which ties it to a customer account.
func (s *session) register(ctx context.Context, keyPEM string) (acme.Account, error) {
	key, err := parseKey(keyPEM)
	if err != nil {
		return acme.Account{}, &certificate.Error{Final: true, Problem: certificate.Problemf(certificate.Misconfigured,
			"the ACME account's key is invalid: %v; delete Secret kube-system/%s to get a new account", err, certificate.AccountSecret)}
	}
	desired := acme.Account{PrivateKey: key}
	if s.settings.Email != "" {
		desired.Contact = []string{"mailto:" + s.settings.Email}
	}
	// Looking the account up first lets a CA accept each external account binding only once.
	existing, err := s.client.GetAccount(ctx, acme.Account{PrivateKey: key})
	needsBinding := s.settings.EABKeyID != "" && isProblem(err, acme.ProblemTypeExternalAccountRequired)
	if isProblem(err, acme.ProblemTypeAccountDoesNotExist) || needsBinding {
		desired.TermsOfServiceAgreed = s.settings.AgreeToTerms
		if s.settings.EABKeyID != "" {
			if err := desired.SetExternalAccountBinding(ctx, s.client, acme.EAB{KeyID: s.settings.EABKeyID, MACKey: s.settings.EABKey}); err != nil {
				return acme.Account{}, err
			}
		}
		account, err := s.client.NewAccount(ctx, desired)
		p, _ := errors.AsType[acme.Problem](err)
		rejected := p.Type == acme.ProblemTypeMalformed || p.Type == acme.ProblemTypeUnauthorized
		if s.settings.EABKeyID != "" && rejected {
			err = &certificate.Error{Final: true, Problem: certificate.Problemf(certificate.Misconfigured,
				"the CA rejected the account: %s; its external account binding may be mistyped, expired or already used, so pass a new --%s and --%s-file to \"troupe https acme\"",
				describeProblem(p), certificate.KeyEABKeyID, certificate.KeyEABKey)}
		}
		return account, err
	}
	if err == nil && len(desired.Contact) > 0 && !slices.Equal(existing.Contact, desired.Contact) {
		desired.Location = existing.Location
		_, _ = s.client.UpdateAccount(ctx, desired) // an outdated address must not stop renewals
	}
	return existing, err
}

func isProblem(err error, kind string) bool {
	problem, ok := errors.AsType[acme.Problem](err)
	return ok && problem.Type == kind
}

// classifyError turns a failed call to the CA into a message for the user, and decides whether the failure
// is final and when to retry.
func classifyError(err error, last lastResponse) *certificate.Error {
	if e, ok := errors.AsType[*certificate.Error](err); ok {
		return e
	}
	problem, structured := errors.AsType[acme.Problem](err)
	detail := err.Error()
	if structured {
		detail = describeProblem(problem)
	} else if last.notACME {
		detail = fmt.Sprintf("HTTP %d %s, which is not an ACME response", last.status, http.StatusText(last.status))
	}
	e := &certificate.Error{}
	if last.status >= 400 {
		e.RetryAfter = last.retryAfter
	}
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case last.throttled():
		e.Problem = certificate.Problemf(certificate.Failed, "the CA is throttling requests (HTTP %d)", last.status)
	case last.status == http.StatusTooManyRequests || problem.Type == acme.ProblemTypeRateLimited:
		e.Problem = certificate.Problemf(certificate.RateLimited, "the CA's rate limit was reached: %s", detail)
	case last.demandsWait():
		e.Problem = certificate.Problemf(certificate.Failed, "the CA is unavailable (HTTP %d) and has asked to retry later", last.status)
	case problem.Type == acme.ProblemTypeExternalAccountRequired:
		e.Final = true
		e.Problem = certificate.Problemf(certificate.Misconfigured,
			"the CA requires external account binding: pass --%s and --%s-file to \"troupe https acme\"", certificate.KeyEABKeyID, certificate.KeyEABKey)
	case untrusted:
		e.Problem = certificate.Problemf(certificate.Misconfigured,
			"the ACME server's certificate is not trusted; for a private CA, pass --%s-file to \"troupe https acme\": %s", certificate.KeyCABundle, detail)
	case last.status >= 400 && last.status < 500 && problem.Type != acme.ProblemTypeBadNonce:
		e.Final = true
		e.Problem = certificate.Problemf(certificate.Failed, "the CA rejected the request: %s", detail)
	default:
		e.Problem = certificate.Problemf(certificate.Failed, "the request to the CA failed: %s", detail)
	}
	return e
}

// describeProblem returns the CA's own explanation.
func describeProblem(p acme.Problem) string {
	text := cmp.Or(p.Detail, p.Type, "no reason given")
	for _, sub := range p.Subproblems {
		text += fmt.Sprintf("; %s: %s", sub.Identifier.Value, sub.Detail)
	}
	if p.Instance != "" {
		text += " (see " + p.Instance + ")"
	}
	return text
}
