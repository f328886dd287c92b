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
	"github.com/troupe-sh/troupe/internal/wallclock"
	"github.com/troupe-sh/troupe/messages"
)

// Renewer keeps a machine's certificate good.
type Renewer struct {
	Store   *pki.Store
	Address netip.Addr // of this machine
	// API is where pods find a server's API, which its certificate has to name; nil,
	// or not valid: at the first address of all services.
	API func() netip.Addr
	// Servers are the addresses, with ports, that are known at the time.
	Servers func() []string
	Log     *slog.Logger
	Now     func() time.Time // nil: time.Now
}

const (
	renewLook     = time.Minute      // between checks of the certificate
	stepCheck     = time.Second      // between checks for a step of the clock, which can invalidate the certificate
	renewAgain    = 30 * time.Second // after a failure, doubling
	renewAgainMax = 10 * time.Minute
	expiredAgain  = time.Second // once it has expired: after a few seconds the machine's pods are given up
	renewJitter   = 0.1         // of a third of the life, so that machines of one age do not come at once
)

// Run renews until ctx ends. It begins at once if the certificate is due, has
// expired, or is of a future that this machine's clock knows nothing of.
func (r Renewer) Run(ctx context.Context) {
	if r.Now == nil {
		r.Now = time.Now
	}
	jitter, again := rand.Float64(), time.Duration(0)
	var warned time.Time
	for {
		wait, checked := renewLook, r.Now()
		if c := r.Store.Certificate(); c != nil && (due(c, r.Now(), jitter) || !r.names(c)) {
			err := r.Renew(ctx)
			switch {
			case err == nil:
				jitter, again = rand.Float64(), 0
				r.Log.Debug("renewed this node's certificate", slog.Time("expires", r.Store.Certificate().NotAfter))
			case ctx.Err() != nil:
				return
			default:
				again = min(max(renewAgain, 2*again), renewAgainMax)
				wait = again/2 + rand.N(again/2)
				if checked.After(c.NotAfter) || checked.Before(c.NotBefore) {
					wait = expiredAgain/2 + rand.N(expiredAgain/2)
				}
				if time.Since(warned) >= renewLook {
					warned = time.Now()
					r.Log.Warn("cannot renew this node's certificate", slog.Time("expires", c.NotAfter), slog.Any("error", err))
				}
			}
		}
		for ; wait > 0 && wallclock.Step(checked, r.Now()) == 0; wait -= stepCheck {
			select {
			case <-ctx.Done():
				return
			case <-time.After(min(wait, stepCheck)):
			}
		}
	}
}

// due tells whether a certificate is to be renewed now; jitter is from 0 to 1.
func due(c *x509.Certificate, now time.Time, jitter float64) bool {
	at := pki.Due(c)
	at = at.Add(time.Duration(jitter * renewJitter * float64(c.NotAfter.Sub(at))))
	return !now.Before(at) || now.Before(c.NotBefore)
}

// api is where pods find this server's API, if that is told.
func (r Renewer) api() (all []netip.Addr) {
	if r.API != nil && r.API().IsValid() {
		all = append(all, r.API())
	}
	return all
}

// names reports whether a server's certificate has the API's cluster IP and all extra names.
func (r Renewer) names(c *x509.Certificate) bool {
	if !r.Store.Identity().Server {
		return true
	}
	for _, a := range r.api() {
		if c.VerifyHostname(a.String()) != nil {
			return false
		}
	}
	return r.Store.HasSANs()
}

// Renew gets a new certificate now. A server issues its own; a worker node asks the servers.
func (r Renewer) Renew(ctx context.Context) error {
	if ca := r.Store.Authority(); ca != nil {
		return r.Store.IssueOwn(ca.CA, append(r.api(), r.Address)...)
	}
	return r.onAnyServer(ctx, func(ctx context.Context, server messages.ClusterClient) error {
		m, err := server.Renew(ctx, &messages.Renew{})
		if err != nil {
			return refusal(err)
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
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	return call(ctx, messages.NewClusterClient(client))
}
