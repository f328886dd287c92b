package issuer

import (
	"cmp"
	"context"
	"slices"

	"github.com/mholt/acmez/v3/acme"

	"github.com/troupe-sh/troupe/api/certificate"
)

// This file has the CA validate an ACME order's challenges, and explains failures. Throughout, dnsHosts
// are the hosts that use DNS-01; the others use HTTP-01.

// validate asks the CA to validate each challenge that it is not working on.
//
// Let's Encrypt invalidates the authorization of a failed challenge. step-ca leaves it pending, and
// either invalidates only the challenge, or attaches an error and validates again when it is asked to.
// The result names a host that is not validated yet, if any.
func (s *session) validate(ctx context.Context, account acme.Account, order acme.Order, dnsHosts []string) (status certificate.OrderStatus, _ error) {
	for _, url := range order.Authorizations {
		authz, err := s.client.GetAuthorization(ctx, account, url)
		err = cmp.Or(err, validationError(authz))
		if err != nil {
			return status, err
		}
		if authz.Status != acme.StatusPending {
			continue
		}
		challenge, err := selectChallenge(authz, dnsHosts)
		if err == nil && challenge.Status == acme.StatusPending {
			challenge.Error = nil // of the previous attempt
			challenge, err = s.client.InitiateChallenge(ctx, account, challenge)
		}
		if err != nil {
			// A "malformed" error is harmless if the validation has already started.
			// Two orders can share an authorization, and a previous leader's request can arrive late.
			harmless := isProblem(err, acme.ProblemTypeMalformed) && s.hasStarted(ctx, account, url, dnsHosts)
			if !harmless {
				return status, err
			}
		}
		host := authz.IdentifierValue()
		switch {
		case challenge.Status == acme.StatusValid: // this host is done
		case challenge.Status == acme.StatusInvalid:
			return status, &certificate.Error{Final: true, Problem: challengeProblem(host, challenge)}
		case hasError(challenge): // each further host could take as long to fail
			return certificate.OrderStatus{Unvalidated: host, Problem: challengeProblem(host, challenge)}, nil
		default:
			status.Unvalidated = cmp.Or(status.Unvalidated, host)
		}
	}
	return status, nil
}

func hasError(c acme.Challenge) bool {
	return c.Error != nil && (c.Error.Type != "" || c.Error.Detail != "")
}

// hasStarted reports whether the CA has begun or finished the validation of an authorization.
func (s *session) hasStarted(ctx context.Context, account acme.Account, url string, dnsHosts []string) bool {
	authz, err := s.client.GetAuthorization(ctx, account, url)
	if err != nil {
		return false
	}
	c, err := selectChallenge(authz, dnsHosts)
	challengeStarted := err == nil && c.Status != acme.StatusPending
	return authz.Status != acme.StatusPending || challengeStarted
}

// rejectReusedDNS01 fails an order in which DNS-01 has validated a host outside dnsHosts. All
// namespaces share the account, and the CA reuses an account's authorizations, even pending ones.
// It deactivates each such authorization, so that the next order gets an HTTP-01 challenge.
func (s *session) rejectReusedDNS01(ctx context.Context, account acme.Account, order acme.Order, dnsHosts []string) (rejection error) {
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
		rejection = finalErrorf("the CA reused a DNS-01 validation of %s, for which this namespace may not use DNS-01: the next order uses HTTP-01", authz.IdentifierValue())
	}
	return rejection
}

// validationError returns the reason why an authorization can no longer become valid, or nil.
func validationError(authz acme.Authorization) error {
	if !slices.Contains([]string{acme.StatusInvalid, acme.StatusExpired, acme.StatusDeactivated, acme.StatusRevoked}, authz.Status) {
		return nil
	}
	for _, c := range authz.Challenges {
		if hasError(c) || c.Status == acme.StatusInvalid {
			return &certificate.Error{Final: true, Problem: challengeProblem(authz.IdentifierValue(), c)}
		}
	}
	return finalErrorf("the CA reports the authorization for %s as %s", authz.IdentifierValue(), authz.Status)
}

// challengeProblem explains a failed challenge.
func challengeProblem(host string, c acme.Challenge) certificate.Problem {
	cause := *cmp.Or(c.Error, &acme.Problem{})
	reason, format := certificate.Failed, "the CA could not validate %s: %s"
	switch cause.Type {
	case acme.ProblemTypeDNS:
		return certificate.Problemf(certificate.WrongDNS, "the CA could not resolve %s; check its DNS records: %s", host, describeProblem(cause))
	case acme.ProblemTypeCAA:
		return certificate.Problemf(certificate.WrongDNS, "a CAA record forbids this CA to issue for %s: %s", host, describeProblem(cause))
	case acme.ProblemTypeConnection:
		reason, format = certificate.PortClosed, "the CA could not connect to %s; check its DNS record, and open port 80 in every firewall on the way: %s"
	case acme.ProblemTypeUnauthorized, acme.ProblemTypeIncorrectResponse, acme.ProblemTypeRejectedIdentifier:
		reason, format = certificate.WrongDNS, "the CA got a wrong answer for %s; check that its DNS record leads to this cluster: %s"
		if c.Type == acme.ChallengeTypeDNS01 {
			format = "the CA did not find the TXT record for %s; check that the updated server is authoritative for it: %s"
		}
	}
	if c.Type == acme.ChallengeTypeHTTP01 {
		format += "; " + proxyAdvice
	}
	return certificate.Problemf(reason, format, host, describeProblem(cause))
}
