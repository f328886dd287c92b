package issuer

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"regexp"
	"slices"

	"github.com/mholt/acmez/v3/acme"

	"github.com/troupe-sh/troupe/api/certificate"
)

var tokenPattern = regexp.MustCompile(`^[\w-]+$`)

// validToken reports whether a token conforms to RFC 8555, section 8.3, and fits the key of a ConfigMap.
func validToken(token string) bool { return len(token) <= 253 && tokenPattern.MatchString(token) }

// Place implements [certificate.Issuer].
func (i *Issuer) Place(ctx context.Context, a certificate.Account, hosts, dnsHosts []string, replaces string) (placed certificate.Placed, err error) {
	if placed.Key, err = i.NewKey(); err != nil {
		return placed, err
	}
	_, err = i.call(ctx, a.ACME, func(ctx context.Context, s *session) error {
		account, err := i.account(ctx, s, a.Key)
		if err != nil {
			return err
		}
		order, err := s.newOrder(ctx, account, hosts, replaces)
		if err != nil {
			return err
		}
		if placed.URL = order.Location; placed.URL == "" {
			return rejected("the CA returned an order without a URL")
		}
		for _, url := range order.Authorizations {
			authz, err := s.client.GetAuthorization(ctx, account, url)
			if err != nil {
				return err
			}
			if authz.Status != acme.StatusPending {
				continue
			}
			c, err := selectChallenge(authz, dnsHosts)
			if err != nil {
				return err
			}
			challenge := certificate.Challenge{Host: authz.Identifier.Value, Token: c.Token, Value: c.KeyAuthorization}
			if c.Type == acme.ChallengeTypeDNS01 {
				challenge.Token, challenge.Value = "", c.DNS01KeyAuthorization()
			}
			if !slices.Contains(hosts, authz.IdentifierValue()) {
				return rejected("the CA returned a challenge for %q, which was not ordered", authz.IdentifierValue())
			}
			placed.Challenges = append(placed.Challenges, challenge)
		}
		return nil
	})
	return placed, err
}

func (s *session) newOrder(ctx context.Context, account acme.Account, hosts []string, replaces string) (acme.Order, error) {
	directory, err := s.client.GetDirectory(ctx)
	if err != nil {
		return acme.Order{}, err
	}
	var order acme.Order
	for _, host := range hosts {
		order.Identifiers = append(order.Identifiers, acme.Identifier{Type: "dns", Value: host})
	}
	if leaf, err := parseLeaf(replaces); err == nil && directory.RenewalInfo != "" {
		renewal := order
		renewal.Replaces, _ = acme.ARIUniqueIdentifier(leaf) // without it, the order is an ordinary one
		renewal, err := s.client.NewOrder(ctx, account, renewal)
		// The CA refuses to replace a certificate twice, or one of another account.
		if problem, refused := errors.AsType[acme.Problem](err); !refused || problem.Type == acme.ProblemTypeRateLimited {
			return renewal, err
		}
	}
	return s.client.NewOrder(ctx, account, order)
}

func selectChallenge(authz acme.Authorization, dnsHosts []string) (acme.Challenge, error) {
	kind := acme.ChallengeTypeHTTP01
	if slices.Contains(dnsHosts, authz.IdentifierValue()) {
		kind = acme.ChallengeTypeDNS01
	}
	for _, c := range authz.Challenges {
		if c.Type == kind && validToken(c.Token) {
			return c, nil
		}
	}
	return acme.Challenge{}, rejected("the CA offers no valid %s challenge for %s", kind, authz.IdentifierValue())
}

// Advance implements [certificate.Issuer].
func (i *Issuer) Advance(ctx context.Context, a certificate.Account, hosts []string, o certificate.Order) (progress certificate.Progress, err error) {
	progress.RetryAfter, err = i.call(ctx, a.ACME, func(ctx context.Context, s *session) error {
		account, err := i.account(ctx, s, a.Key)
		if err != nil {
			return err
		}
		order, err := s.client.GetOrder(ctx, account, acme.Order{Location: o.URL})
		if err != nil {
			return err
		}
		if order.Status == acme.StatusReady {
			if err := s.rejectBorrowedDNS01(ctx, account, order, o.DNSHosts); err != nil {
				return err
			}
			if order, err = s.finalize(ctx, account, order, hosts, o.Key); err != nil {
				return err
			}
		}
		switch order.Status {
		case acme.StatusPending:
			return s.validate(ctx, account, order, o.DNSHosts)
		case acme.StatusProcessing:
			return nil
		case acme.StatusValid:
			chains, err := s.client.GetCertificateChain(ctx, account, order.Certificate)
			if err == nil {
				progress.Chain = string(chains[0].ChainPEM)
			}
			return err
		default:
			return s.explain(ctx, account, order)
		}
	})
	return progress, err
}

// validate asks the CA to validate each challenge that it has not started on.
func (s *session) validate(ctx context.Context, account acme.Account, order acme.Order, dnsHosts []string) error {
	for _, url := range order.Authorizations {
		authz, err := s.client.GetAuthorization(ctx, account, url)
		if err != nil {
			return err
		}
		if err := validationError(authz); err != nil {
			return err
		}
		if authz.Status != acme.StatusPending {
			continue
		}
		c, err := selectChallenge(authz, dnsHosts)
		if err == nil && c.Status == acme.StatusPending {
			_, err = s.client.InitiateChallenge(ctx, account, c)
		}
		// Two orders can share an authorization, and a previous leader's request can arrive late.
		if err != nil && !(isProblem(err, acme.ProblemTypeMalformed) && s.hasStarted(ctx, account, url, dnsHosts)) {
			return err
		}
	}
	return nil
}

// hasStarted reports whether the CA has begun or finished the validation of an authorization.
func (s *session) hasStarted(ctx context.Context, account acme.Account, url string, dnsHosts []string) bool {
	authz, err := s.client.GetAuthorization(ctx, account, url)
	if err != nil {
		return false
	}
	c, err := selectChallenge(authz, dnsHosts)
	return authz.Status != acme.StatusPending || err == nil && c.Status != acme.StatusPending
}

// rejectBorrowedDNS01 fails an order in which DNS-01 has validated a host outside dnsHosts. All
// namespaces share the account, and the CA reuses an account's authorizations, even pending ones.
// It deactivates each such authorization, so that the next order gets an HTTP-01 challenge.
func (s *session) rejectBorrowedDNS01(ctx context.Context, account acme.Account, order acme.Order, dnsHosts []string) (rejection error) {
	for _, url := range order.Authorizations {
		authz, err := s.client.GetAuthorization(ctx, account, url)
		if err != nil {
			return err
		}
		byDNS := slices.ContainsFunc(authz.Challenges, func(c acme.Challenge) bool {
			return c.Type == acme.ChallengeTypeDNS01 && c.Status == acme.StatusValid
		})
		if !byDNS || slices.Contains(dnsHosts, authz.IdentifierValue()) {
			continue
		}
		if _, err := s.client.DeactivateAuthorization(ctx, account, url); err != nil {
			return err
		}
		rejection = rejected("the CA reused a DNS-01 validation of %s, for which this namespace may not use DNS-01: the next order uses HTTP-01", authz.IdentifierValue())
	}
	return rejection
}

func (s *session) finalize(ctx context.Context, account acme.Account, order acme.Order, hosts []string, keyPEM string) (acme.Order, error) {
	key, err := parseKey(keyPEM)
	if err != nil {
		return order, rejected("the order's key is invalid: %v", err)
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: hosts}, key)
	if err != nil {
		return order, rejected("create the certificate request: %v", err)
	}
	order, err = s.client.FinalizeOrder(ctx, account, order, csr)
	if order.Status != acme.StatusReady { // the caller handles each status; acmez reports some as errors
		return order, nil
	}
	return order, err
}

// explain returns the reason why an order is invalid.
func (s *session) explain(ctx context.Context, account acme.Account, order acme.Order) error {
	for _, url := range order.Authorizations {
		if authz, err := s.client.GetAuthorization(ctx, account, url); err == nil && validationError(authz) != nil {
			return validationError(authz)
		}
	}
	if order.Error != nil {
		return rejected("the CA rejected the order: %s", describe(*order.Error))
	}
	return rejected("the CA reports the order as %q", order.Status)
}

// validationError returns the reason why the CA could not validate a host, or nil.
func validationError(authz acme.Authorization) error {
	failed := slices.IndexFunc(authz.Challenges, func(c acme.Challenge) bool { return c.Error != nil })
	if authz.Status != acme.StatusInvalid || failed < 0 {
		return nil
	}
	c := authz.Challenges[failed]
	reason, format := certificate.Failed, "the CA could not validate %s: %s"
	switch c.Error.Type {
	case acme.ProblemTypeDNS:
		reason, format = certificate.WrongDNS, "the CA could not resolve %s; check its DNS records: %s"
	case acme.ProblemTypeCAA:
		reason, format = certificate.WrongDNS, "a CAA record forbids this CA to issue for %s: %s"
	case acme.ProblemTypeConnection:
		reason, format = certificate.PortClosed, "the CA could not connect to %s; check its DNS record, and open port 80 in every firewall on the way: %s"
	case acme.ProblemTypeUnauthorized, acme.ProblemTypeIncorrectResponse:
		reason, format = certificate.WrongDNS, "the CA got a wrong answer for %s; check that its DNS record leads to this cluster: %s"
		if c.Type == acme.ChallengeTypeDNS01 {
			format = "the CA did not find the TXT record for %s; check that the updated server is authoritative for it: %s"
		}
	}
	return &certificate.Error{Final: true, Problem: certificate.Problemf(reason, format, authz.IdentifierValue(), describe(*c.Error))}
}

func rejected(format string, args ...any) error {
	return &certificate.Error{Final: true, Problem: certificate.Problemf(certificate.Failed, format, args...)}
}

// RenewalInfo implements [certificate.Issuer].
func (i *Issuer) RenewalInfo(ctx context.Context, a certificate.ACME, chain string) (info certificate.RenewalInfo, err error) {
	leaf, err := parseLeaf(chain)
	if err != nil {
		return info, err
	}
	info.RetryAfter, err = i.call(ctx, a, func(ctx context.Context, s *session) error {
		suggested, err := s.client.GetRenewalInfo(ctx, leaf)
		if errors.Is(err, acme.ErrUnsupported) {
			return nil
		}
		info.Start, info.End = suggested.SuggestedWindow.Start, suggested.SuggestedWindow.End
		return err
	})
	return info, err
}
