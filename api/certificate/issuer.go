package certificate

import (
	"context"
	"net/netip"
	"time"
)

// Issuer is the interface through which certificates are obtained. Each call is one short step;
// the caller owns the schedule and stores the state in between. An error is an [*Error] if
// more is known than its text.
type Issuer interface {
	// NewKey generates a private key, in PEM.
	NewKey() (string, error)
	// NewCA generates a local CA.
	NewCA(now time.Time) (KeyPair, error)
	// Sign issues a certificate with a new key from a local CA.
	Sign(ca KeyPair, hosts []string, now time.Time) (KeyPair, error)

	// Place creates an order, and registers the account if necessary. replaces is the
	// certificate that the order renews, or "".
	Place(ctx context.Context, a Account, hosts, dnsHosts []string, replaces string) (Placed, error)
	// Check creates the TXT records of DNS-01 challenges, and tests all challenges as a CA would.
	Check(ctx context.Context, a ACME, challenges []Challenge, c Cluster) Checked
	// Advance takes the next step of an order, as its status at the CA requires: it requests
	// validation, finalizes the order, or downloads the certificate. It is safe to repeat.
	Advance(ctx context.Context, a Account, hosts []string, o Order) (Progress, error)
	// CleanUp deletes the TXT records of DNS-01 challenges.
	CleanUp(ctx context.Context, d DNS, challenges []Challenge) error
	// RenewalInfo returns the CA's advice on when to renew a certificate (RFC 9773).
	RenewalInfo(ctx context.Context, a ACME, chain string) (RenewalInfo, error)
}

// Account is an ACME account.
type Account struct {
	ACME
	Key string // PEM
}

// Placed is a new order.
type Placed struct {
	URL        string
	Key        string      // the certificate's private key, in PEM
	Challenges []Challenge // of the hosts that the CA has not validated recently
}

// Cluster tells the self-check ([Issuer.Check]) where the cluster can be reached.
type Cluster struct {
	Nodes     []netip.Addr // that serve port 80
	Published []netip.Addr // of the Ingress or Gateway
}

// Checked is the result of a self-check.
type Checked struct {
	// Problem is nil if the CA can be expected to succeed.
	Problem *Problem
	// Served is set if the cluster or the primary DNS server answers every challenge. The CA may
	// then succeed despite Problem, because it has a different view of DNS and the network.
	Served bool
}

// Progress is the result of [Issuer.Advance].
type Progress struct {
	Chain      string        // the certificate; empty until it is issued
	RetryAfter time.Duration // the CA's polling interval, or 0
	OrderStatus
}

// RenewalInfo is a CA's renewal window. It is zero if the CA suggests none.
type RenewalInfo struct {
	Start, End time.Time
	RetryAfter time.Duration
}

// Error is a classified failure of an [Issuer].
type Error struct {
	Problem
	// Final is set if the CA has rejected the request or the order, which cannot be resumed.
	Final bool
	// RetryAfter is the wait that the CA demands, or 0.
	RetryAfter time.Duration
}

func (e *Error) Error() string { return e.Message }
