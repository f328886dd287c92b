package kubelet

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/cluster/pki"
)

// issueRetry is the pause between two attempts to get a certificate.
const issueRetry = 10 * time.Second

// Certificates provides the serving certificate of the kubelet API. It gets and renews the
// certificate during a TLS handshake and keeps it in memory, so an unused port costs nothing.
type Certificates struct {
	Store   *pki.Store        // the node's key, its certificate and the cluster's CAs
	Address func() netip.Addr // the node's InternalIP; invalid if it has none
	Issue   func(context.Context) (*x509.Certificate, error)
	Failed  func() // counts the failures of Issue
	Log     *slog.Logger

	mu          sync.Mutex
	current     *tls.Certificate
	lastAttempt time.Time
	failing     bool // the last attempt failed, and the failure has been logged
}

// TLSConfig returns the configuration of the port. Until a certificate has been issued the port
// presents the node's own, which suffices for the many clients that skip verification.
func (c *Certificates) TLSConfig() *tls.Config {
	config := c.Store.Listener("h2", "http/1.1")
	nodeCertificate := config.GetCertificate
	config.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if issued := c.get(); issued != nil {
			return issued, nil
		}
		return nodeCertificate(hello)
	}
	return config
}

// get returns the serving certificate, which it first renews if necessary. It returns nil if there is no unexpired one.
func (c *Certificates) get() *tls.Certificate {
	c.mu.Lock()
	defer c.mu.Unlock()
	if addr := c.Address(); addr.IsValid() && c.outdated(addr) && time.Since(c.lastAttempt) >= issueRetry {
		err := c.renew()
		if err != nil {
			c.Failed()
			if !c.failing {
				c.Log.Warn("cannot get a serving certificate for the kubelet API; clients that verify it may fail", "error", err)
			}
		}
		c.lastAttempt, c.failing = time.Now(), err != nil
	}
	if c.current == nil || time.Now().After(c.current.Leaf.NotAfter) {
		return nil
	}
	return c.current
}

// outdated reports whether the certificate is missing, due for renewal, from another issuer or not for addr.
func (c *Certificates) outdated(addr netip.Addr) bool {
	if c.current == nil {
		return true
	}
	leaf := c.current.Leaf
	now := time.Now()
	dueOrNotYetValid := now.Before(leaf.NotBefore) || !now.Before(pki.Due(leaf))
	return dueOrNotYetValid || !c.Store.State().KubeletIssuer().Issued(leaf) || leaf.VerifyHostname(addr.String()) != nil
}

func (c *Certificates) renew() error {
	// Not the handshake's context: a client that disconnects must not fail the attempt for all others.
	ctx, cancel := context.WithTimeout(context.Background(), reviewTimeout/2)
	defer cancel()
	leaf, err := c.Issue(ctx)
	if err != nil {
		return err
	}
	issued, err := c.Store.WithKey(leaf)
	if err == nil {
		c.current = issued
	}
	return err
}
