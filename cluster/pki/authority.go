package pki

import (
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"

	jose "gopkg.in/go-jose/go-jose.v2"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// Authority is the CA that currently signs, with its private key, and the set of CAs that the cluster trusts. That
// set has a second CA during a rotation.
type Authority struct {
	*CA
	State *CAState
}

// InitialAuthority returns the Authority of a cluster that has never rotated its CA.
func InitialAuthority(ca *CA) *Authority { return &Authority{ca, initialState(ca.certificate)} }

// Authority returns the CA state that this node has adopted (stored on disk), with its signing key; nil on a
// worker node.
func (s *Store) Authority() *Authority { return s.authorityOf(s.State()) }

// LatestAuthority is like [Store.Authority] for the state that [Store.Latest] returns. It falls
// back to the adopted state if this server does not have the new signer's key yet.
func (s *Store) LatestAuthority(replica *journal.State) *Authority {
	if a := s.authorityOf(s.Latest(replica)); a != nil {
		return a
	}
	return s.Authority()
}

func (s *Store) authorityOf(state *CAState) *Authority {
	if state == nil {
		return nil
	}
	if ca := s.signingCA(state.Signer); ca != nil {
		return &Authority{ca, state}
	}
	return nil
}

// ClientCAs is the PEM bundle that verifies client certificates.
func (a *Authority) ClientCAs() []byte { return pemBundle(a.State.Trusted()) }

// FrontProxyCAs is the PEM bundle that verifies the API server to extension API servers.
func (a *Authority) FrontProxyCAs() ([]byte, error) {
	all, err := a.FrontProxy()
	for _, ca := range a.State.Trusted()[1:] { // all but the signer
		all = append(all, ca.FrontProxy...)
	}
	return all, err
}

// OtherTokenKeys verify the service account tokens of the trusted CAs besides the signer.
func (a *Authority) OtherTokenKeys() (keys []crypto.PublicKey, err error) {
	for _, ca := range a.State.Trusted()[1:] { // all but the signer
		key, err := x509.ParsePKIXPublicKey(ca.TokenKey)
		if err != nil {
			return nil, err
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// IssuedToken reports whether the header of a service account token names this CA's token
// key. It verifies no signature.
func (p *PublicCA) IssuedToken(token string) bool {
	if p == nil {
		return false
	}
	jws, err := jose.ParseSigned(token)
	if err != nil || len(jws.Signatures) != 1 {
		return false
	}
	id := sha256.Sum256(p.TokenKey) // as Kubernetes derives a key's ID
	return jws.Signatures[0].Header.KeyID == base64.RawURLEncoding.EncodeToString(id[:])
}
