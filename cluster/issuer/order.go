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

// This file takes an ACME order (RFC 8555) from its creation to the certificate. The caller stores the
// order between the steps and polls.

var tokenPattern = regexp.MustCompile(`^[\w-]+$`)

// validToken reports whether a token conforms to RFC 8555, section 8.3, and fits the key of a ConfigMap.
func validToken(token string) bool { return len(token) <= 253 && tokenPattern.MatchString(token) }

// Place implements [certificate.Issuer].
// It creates an order for hosts and returns its pending challenges: DNS-01 for dnsHosts, and HTTP-01 for
// the others. replaces is the PEM chain that is being renewed, if any.
func (i *Issuer) Place(ctx context.Context, a certificate.Account, hosts, dnsHosts []string, replaces string) (placed certificate.Placed, err error) {
	if placed.Key, err = i.NewKey(); err != nil {
		return placed, err
	}
	// A host can delegate its DNS-01 challenge with a CNAME to another host, its alias.
	aliases, err := i.findAliases(ctx, a.ACME, dnsHosts)
	if err != nil {
		return placed, err
	}
	_, err = i.callCA(ctx, a.ACME, func(ctx context.Context, s *session) error {
		account, err := i.account(ctx, s, a.Key)
		if err != nil {
			return err
		}
		order, err := s.newOrder(ctx, account, hosts, replaces)
		if err != nil {
			return err
		}
		placed.URL = order.Location
		if placed.URL == "" {
			return finalErrorf("the CA returned an order without a Location header: check any proxy in front of the CA")
		}
		for _, url := range order.Authorizations {
			authz, err := s.client.GetAuthorization(ctx, account, url)
			if err != nil {
				return err
			}
			if authz.Status != acme.StatusPending {
				continue
			}
			offered, err := selectChallenge(authz, dnsHosts)
			if err != nil {
				return err
			}
			challenge := certificate.Challenge{Host: authz.Identifier.Value, Token: offered.Token, Value: offered.KeyAuthorization}
			if offered.Type == acme.ChallengeTypeDNS01 {
				challenge.Token = ""
				challenge.Value = offered.DNS01KeyAuthorization()
				challenge.Alias = aliases[challenge.Host]
			}
			if !slices.Contains(hosts, authz.IdentifierValue()) {
				return finalErrorf("the CA returned a challenge for %q, which was not ordered", authz.IdentifierValue())
			}
			placed.Challenges = append(placed.Challenges, challenge)
		}
		return nil
	})
	return placed, err
}

// newOrder creates an order. If the CA supports renewal information (ARI), it first tries to mark the
// order as the renewal of replaces.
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
	return acme.Challenge{}, finalErrorf("the CA offers no valid %s challenge for %s", kind, authz.IdentifierValue())
}

// Advance implements [certificate.Issuer].
// It takes the step that the order's status calls for: it requests validation, submits the CSR, or
// downloads the certificate.
func (i *Issuer) Advance(ctx context.Context, a certificate.Account, hosts []string, stored certificate.Order) (progress certificate.Progress, err error) {
	progress.RetryAfter, err = i.callCA(ctx, a.ACME, func(ctx context.Context, s *session) error {
		account, err := i.account(ctx, s, a.Key)
		if err != nil {
			return err
		}
		order, err := s.client.GetOrder(ctx, account, acme.Order{Location: stored.URL})
		if err != nil {
			return err
		}
		if order.Status == acme.StatusReady {
			// All namespaces share the account, and the CA reuses its authorizations. The order may thus be ready
			// through a DNS-01 validation that this namespace is not allowed to use.
			if err := s.rejectReusedDNS01(ctx, account, order, stored.DNSHosts); err != nil {
				return err
			}
			if order, err = s.finalize(ctx, account, order, hosts, stored.Key); err != nil {
				return err
			}
		}
		switch order.Status {
		case acme.StatusPending:
			progress.OrderStatus, err = s.validate(ctx, account, order, stored.DNSHosts)
			return err
		case acme.StatusProcessing, acme.StatusValid:
			progress.Finalized = true
			if order.Status == acme.StatusProcessing || order.Certificate == "" {
				return nil
			}
			chains, err := s.client.GetCertificateChain(ctx, account, order.Certificate)
			if err == nil {
				progress.Chain = string(chains[0].ChainPEM) // the CA's default chain; any others are alternatives
			}
			return err
		default:
			return s.invalidOrderError(ctx, account, order)
		}
	})
	return progress, err
}

// finalize submits the CSR of a ready order and returns the updated order.
func (s *session) finalize(ctx context.Context, account acme.Account, order acme.Order, hosts []string, keyPEM string) (acme.Order, error) {
	key, err := parseKey(keyPEM)
	if err != nil {
		return order, finalErrorf("the order's key is invalid: %v", err)
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: hosts}, key)
	if err != nil {
		return order, finalErrorf("create the certificate request: %v", err)
	}
	order, err = s.client.FinalizeOrder(ctx, account, order, csr)
	if order.Status != acme.StatusReady { // the caller handles each status; acmez reports some as errors
		return order, nil
	}
	// After a gateway timeout the CA may have accepted the request, and refuses its repetition.
	last := *lastResponseOf(ctx) // a copy, because the next request overwrites it
	if !last.demandsWait() {
		current, getErr := s.client.GetOrder(ctx, account, acme.Order{Location: order.Location})
		if getErr == nil && current.Status != acme.StatusReady {
			return current, nil
		}
		*lastResponseOf(ctx) = last // the error is classified by the response to FinalizeOrder
	}
	return order, err
}

// invalidOrderError returns the reason why an order is invalid.
func (s *session) invalidOrderError(ctx context.Context, account acme.Account, order acme.Order) error {
	for _, url := range order.Authorizations {
		if authz, err := s.client.GetAuthorization(ctx, account, url); err == nil && validationError(authz) != nil {
			return validationError(authz)
		}
	}
	if order.Error != nil {
		return finalErrorf("the CA rejected the order: %s", describeProblem(*order.Error))
	}
	return finalErrorf("the CA reports the order as %q", order.Status)
}

// finalErrorf returns an error that retrying the same order cannot fix.
func finalErrorf(format string, args ...any) error {
	return &certificate.Error{Final: true, Problem: certificate.Problemf(certificate.Failed, format, args...)}
}

// RenewalInfo implements [certificate.Issuer].
func (i *Issuer) RenewalInfo(ctx context.Context, a certificate.ACME, chain string) (info certificate.RenewalInfo, err error) {
	leaf, err := parseLeaf(chain)
	if err != nil {
		return info, err
	}
	info.RetryAfter, err = i.callCA(ctx, a, func(ctx context.Context, s *session) error {
		suggested, err := s.client.GetRenewalInfo(ctx, leaf)
		if errors.Is(err, acme.ErrUnsupported) {
			return nil
		}
		info.Start, info.End = suggested.SuggestedWindow.Start, suggested.SuggestedWindow.End
		return err
	})
	return info, err
}
