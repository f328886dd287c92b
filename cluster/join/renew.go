package join

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/internal/wallclock"
	"github.com/troupe-sh/troupe/messages"
)

// Renewer keeps a node's certificate valid.
type Renewer struct {
	Store   *pki.Store // this node's key and certificates
	Address netip.Addr // of this node
	// API returns the cluster IP of the kubernetes Service, which a server's certificate must include. If API is
	// nil or its result invalid, the first address of the service CIDR applies.
	API func() netip.Addr
	// Servers returns the currently known servers, as HOST:PORT.
	Servers func() []string
	Log     *slog.Logger
	Now     func() time.Time // nil: time.Now
}

const (
	renewCheckInterval     = time.Minute      // between checks of the certificate
	clockJumpCheckInterval = time.Second      // between checks for a jump of the clock, which can invalidate the certificate
	renewRetry             = 30 * time.Second // after a failure, doubling
	renewRetryMax          = 10 * time.Minute
	expiredRetry           = time.Second // after expiry, when the node's pods are seconds from eviction
	renewJitter            = 0.1         // of the last third of the lifetime; spreads the nodes' renewals
)

// Run renews the certificate until ctx ends. It starts immediately if the certificate is due, expired or not
// yet valid.
func (r Renewer) Run(ctx context.Context) {
	if r.Now == nil {
		r.Now = time.Now
	}
	jitter := rand.Float64()
	retryDelay := time.Duration(0)
	var warnedAt time.Time
	for {
		wait := renewCheckInterval
		checkedAt := r.Now()
		c := r.Store.Certificate()
		if c != nil && (renewalDue(c, r.Now(), jitter) || !r.hasAllSANs(c)) {
			err := r.Renew(ctx)
			switch {
			case err == nil:
				jitter = rand.Float64()
				retryDelay = 0
				r.Log.Debug("renewed this node's certificate", slog.Time("expires", r.Store.Certificate().NotAfter))
			case ctx.Err() != nil:
				return
			default:
				retryDelay = backoff.Next(retryDelay, renewRetry, renewRetryMax)
				wait = retryDelay/2 + rand.N(retryDelay/2)
				if checkedAt.After(c.NotAfter) || checkedAt.Before(c.NotBefore) {
					wait = expiredRetry/2 + rand.N(expiredRetry/2)
				}
				if time.Since(warnedAt) >= renewCheckInterval {
					warnedAt = time.Now()
					r.Log.Warn("cannot renew this node's certificate", slog.Time("expires", c.NotAfter), slog.Any("error", err))
				}
			}
		}
		// Sleep for wait, but wake early if the wall clock jumps.
		for ; wait > 0 && wallclock.Step(checkedAt, r.Now()) == 0; wait -= clockJumpCheckInterval {
			select {
			case <-ctx.Done():
				return
			case <-time.After(min(wait, clockJumpCheckInterval)):
			}
		}
	}
}

// renewalDue reports whether c should be renewed now. jitter is between 0 and 1.
func renewalDue(c *x509.Certificate, now time.Time, jitter float64) bool {
	earliest := pki.Due(c)
	remaining := c.NotAfter.Sub(earliest)
	delay := time.Duration(jitter * renewJitter * float64(remaining))
	notYetValid := now.Before(c.NotBefore)
	return !now.Before(earliest.Add(delay)) || notYetValid
}

// apiAddresses returns the result of r.API, if it is set and valid.
func (r Renewer) apiAddresses() (all []netip.Addr) {
	if r.API != nil && r.API().IsValid() {
		all = append(all, r.API())
	}
	return all
}

// hasAllSANs reports whether a server's certificate has the API's cluster IP and all extra names.
func (r Renewer) hasAllSANs(c *x509.Certificate) bool {
	if !r.Store.Identity().Server {
		return true
	}
	for _, a := range r.apiAddresses() {
		if c.VerifyHostname(a.String()) != nil {
			return false
		}
	}
	return r.Store.HasSANs()
}

// Renew gets a new certificate now. A server issues its own; a worker node asks the servers.
func (r Renewer) Renew(ctx context.Context) error {
	if ca := r.Store.Authority(); ca != nil {
		return r.Store.IssueOwn(ca.CA, append(r.apiAddresses(), r.Address)...)
	}
	return r.onAnyServer(ctx, func(ctx context.Context, server messages.ClusterClient) error {
		m, err := server.Renew(ctx, &messages.Renew{})
		if err != nil {
			return fromStatus(err)
		}
		c, err := x509.ParseCertificate(m.Certificate)
		if err != nil {
			return fmt.Errorf("invalid certificate in the server's response: %w", err)
		}
		return r.Store.Renewed(c)
	})
}

// onAnyServer runs call against one server after another until it succeeds. A refusal is not
// final, because that server's replica may be behind.
func (r Renewer) onAnyServer(ctx context.Context, call func(context.Context, messages.ClusterClient) error) error {
	var servers []string
	if r.Servers != nil {
		servers = r.Servers()
	}
	if len(servers) == 0 {
		return errors.New("no server is known")
	}
	var failed []error
	for _, i := range rand.Perm(len(servers)) {
		err := r.onServer(ctx, servers[i], call)
		if err == nil {
			return nil
		}
		failed = append(failed, fmt.Errorf("at %s: %w", servers[i], err))
	}
	return errors.Join(failed...)
}

func (r Renewer) onServer(ctx context.Context, server string, call func(context.Context, messages.ClusterClient) error) error {
	client, err := grpc.NewClient("passthrough:///"+server, grpc.WithTransportCredentials(credentials.NewTLS(r.Store.ToServer("h2"))), grpc.WithNoProxy())
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return call(ctx, messages.NewClusterClient(client))
}
