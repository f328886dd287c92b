package pki

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"k8s.io/utils/lru"

	"github.com/troupe-sh/troupe/internal/wallclock"
)

// trust verifies certificates against the trusted CAs of a state.
type trust struct {
	state   *CAState
	ca      *x509.Certificate // the signer's
	pool    *x509.CertPool
	cluster string
	// known are the certificates that it was seen to have signed: each request asks, and
	// to check a signature takes as long as to store an object.
	known *lru.Cache
}

type use struct {
	certificate [sha256.Size]byte
	usage       x509.ExtKeyUsage
}

const knownMost = 8192 // all machines, and their users

func newTrust(state *CAState) (trust, error) {
	ca := state.Signer.Certificate
	if len(ca.URIs) != 1 || ca.URIs[0].Scheme != scheme || ca.URIs[0].Host == "" || !ca.IsCA {
		return trust{}, errors.New("it is not the certificate of a cluster's CA")
	}
	t := trust{state: state, ca: ca, pool: x509.NewCertPool(), cluster: ca.URIs[0].Host, known: lru.New(knownMost)}
	for _, trusted := range state.Trusted() {
		t.pool.AddCert(trusted.Certificate)
	}
	return t, nil
}

// signed tells whom the CA says that the holder of the first certificate is,
// at whatever time; TLS has seen to it that the holder has its key.
func (t trust) signed(shown []*x509.Certificate, usage x509.ExtKeyUsage) (Identity, error) {
	if len(shown) == 0 {
		return Identity{}, ErrNoCertificate
	}
	leaf := shown[0]
	key := use{sha256.Sum256(leaf.Raw), usage}
	if _, ok := t.known.Get(key); ok {
		return identify(leaf, t.cluster)
	}
	// A wrong clock can date a certificate outside its CA's validity. That is not a foreign signature.
	at, undated := t.ca.NotBefore, *leaf
	for _, ca := range t.state.Trusted() {
		if ca.Issued(leaf) {
			at = ca.Certificate.NotBefore
			if end := ca.Certificate.NotAfter; leaf.NotBefore.After(end) && leaf.CheckSignatureFrom(ca.Certificate) == nil {
				return Identity{}, fmt.Errorf("%w: the cluster's CA expired at %s, but the certificate is dated %s later: check whether the clock of the server that issued it is ahead", ErrExpired, stamp(end), wallclock.Format(leaf.NotBefore.Sub(end)))
			}
		}
	}
	undated.NotBefore, undated.NotAfter = at, at
	if _, err := undated.Verify(x509.VerifyOptions{Roots: t.pool, CurrentTime: at, KeyUsages: []x509.ExtKeyUsage{usage}}); err != nil {
		return Identity{}, fmt.Errorf("%w: %w", ErrForeign, err)
	}
	t.known.Add(key, nil)
	return identify(leaf, t.cluster)
}

// valid is signed, at now. With ErrExpired and ErrClock comes the identity.
func (t trust) valid(shown []*x509.Certificate, usage x509.ExtKeyUsage, now time.Time) (Identity, error) {
	i, err := t.signed(shown, usage)
	if err != nil {
		return i, err
	}
	return i, within(shown[0], i, now)
}

// within compares a certificate's time with now.
func within(c *x509.Certificate, i Identity, now time.Time) error {
	switch {
	case now.Before(c.NotBefore):
		return fmt.Errorf("%w: the local time is %s, but the certificate of %s is not valid before %s, so the local clock is at least %s behind the clock that issued it: synchronize both clocks (NTP)",
			ErrClock, stamp(now), i, stamp(c.NotBefore), wallclock.Format(c.NotBefore.Add(Leeway).Sub(now)))
	case now.After(c.NotAfter):
		return fmt.Errorf("%w: the local time is %s, and the certificate of %s expired at %s: if both clocks are correct, renew it; otherwise the local clock is at least %s ahead",
			ErrExpired, stamp(now), i, stamp(c.NotAfter), wallclock.Format(now.Sub(c.NotAfter)))
	}
	return nil
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// Clocks says whether a clock elsewhere is too far from this machine's.
func Clocks(here, there time.Time) error {
	if apart := here.Sub(there).Abs(); apart > Leeway {
		return fmt.Errorf("%w: the server's time is %s and the node's is %s, which is %s it: synchronize both clocks (NTP); the limit is %s", ErrClock, stamp(here), stamp(there), wallclock.Describe(there.Sub(here)), Leeway)
	}
	return nil
}

func base() *tls.Config { return &tls.Config{MinVersion: tls.VersionTLS13} }

// Joining is for a machine that knows of a cluster nothing but the hash of its
// CA: it believes a server of that cluster and nobody else. It shows no
// certificate. now is the machine's clock.
func Joining(ca [sha256.Size]byte, now func() time.Time) *tls.Config {
	c := base()
	c.ServerName = serverNameByID(ID(ca))
	c.InsecureSkipVerify = true // names mean nothing here; VerifyConnection decides
	c.VerifyConnection = func(s tls.ConnectionState) error {
		for _, shown := range s.PeerCertificates {
			if Hash(shown) != ca {
				continue
			}
			t, err := newTrust(initialState(shown))
			if err != nil {
				return fmt.Errorf("%w: %w", ErrForeign, err)
			}
			return t.server(s, now())
		}
		return fmt.Errorf("%w: the CA is not the one that the token names", ErrForeign)
	}
	return c
}

func (t trust) server(s tls.ConnectionState, now time.Time) error {
	i, err := t.valid(s.PeerCertificates, x509.ExtKeyUsageServerAuth, now)
	if err == nil && !i.Server {
		err = fmt.Errorf("%w: reached %s, expected a server", ErrRole, i)
	}
	return err
}
