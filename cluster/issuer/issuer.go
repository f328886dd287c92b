// Package issuer implements [certificate.Issuer]: a local CA, an ACME client, DNS updates
// for DNS-01 challenges, and the self-checks that precede a CA's validation.
package issuer

import (
	"cmp"
	"context"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/internal/usage"
)

const (
	// maxCalls bounds the concurrent calls to the CA, which limits the request rate per client.
	maxCalls = 4
	// maxChecks bounds the concurrent self-checks and DNS updates.
	maxChecks = 32
)

// Options configure an Issuer. Production needs only UserAgent and ClusterRanges.
type Options struct {
	UserAgent string
	// ClusterRanges are the pod and Service CIDRs, to which self-checks never connect.
	ClusterRanges []netip.Prefix
	// HostsTimeout replaces the time that one self-check may spend on all its hosts.
	HostsTimeout time.Duration
	// HTTPPort and DNSPort replace the ports 80 and 53 in self-checks.
	HTTPPort, DNSPort uint16
	// AllowLoopback lets self-checks connect to hosts that resolve to a loopback address.
	AllowLoopback bool
	// ProviderTransport replaces the transport to a DNS provider's API.
	ProviderTransport http.RoundTripper
}

// Issuer implements [certificate.Issuer]. It holds no resources while it is idle, and is safe
// for concurrent use.
type Issuer struct {
	options               Options
	callSlots, checkSlots semaphore

	registering semaphore // allows one ACME account registration at a time
	mu          sync.Mutex
	session     *session        // cached client for the latest ACME settings
	provider    *providerClient // cached client for the latest DNS settings
}

var _ certificate.Issuer = (*Issuer)(nil)

// New returns an Issuer.
func New(o Options) *Issuer {
	o.HTTPPort = cmp.Or(o.HTTPPort, 80)
	o.DNSPort = cmp.Or(o.DNSPort, 53)
	o.HostsTimeout = cmp.Or(o.HostsTimeout, hostsTimeout)
	return &Issuer{options: o, callSlots: semaphore{slots: maxCalls}, checkSlots: semaphore{slots: maxChecks}, registering: semaphore{slots: 1}}
}

// semaphore shares its slots among the namespaces of its callers' contexts. One namespace gets at most half,
// so that its slow hosts do not delay the renewals of others.
type semaphore struct {
	slots int
	taken usage.Ledger[string, int]
}

func (s *semaphore) acquire(ctx context.Context) error {
	return s.taken.Acquire(ctx, certificate.NamespaceOf(ctx), 1, usage.Limit[int]{Pool: s.slots})
}

func (s *semaphore) release(ctx context.Context) { s.taken.Release(certificate.NamespaceOf(ctx), 1) }
