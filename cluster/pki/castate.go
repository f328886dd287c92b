package pki

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"time"

	jose "gopkg.in/go-jose/go-jose.v2"
)

// CAState says which CAs a cluster trusts and which of them signs. A value never changes:
// each step of a rotation returns the next one.
//
//	after                     Signer  Next  Previous  ForPods
//	                          A
//	Start                     A       B
//	Switch                    B             A         A
//	Finish                    B                       A
//	Finish, with releasePods  B
//
// Every state after the first is signed by the CAs that it trusts, so it can be
// published where users have write access.
type CAState struct {
	Generation uint64    `json:"generation"` // 0 until the first rotation or renewal
	Signer     *PublicCA `json:"signer"`
	Next       *PublicCA `json:"next,omitempty"`     // trusted, and does not sign yet
	Previous   *PublicCA `json:"previous,omitempty"` // trusted, and no longer signs
	// ForPods signs the API server's certificate for pods, because many programs read their
	// CA bundle only at startup. The CA in ForPods authenticates no client. nil means Signer.
	ForPods  *PublicCA `json:"forPods,omitempty"`
	Switched time.Time `json:"switched,omitzero"` // when Signer began to sign
	Retired  []string  `json:"retired,omitempty"` // the IDs of CAs that are no longer trusted

	signed string // the fields above as a JSON Web Signature
}

// PublicCA is the public part of a CA and of the keys derived from it. A state of
// generation 0 has only the Certificate.
type PublicCA struct {
	Certificate *x509.Certificate
	FrontProxy  []byte // the front proxy's CA certificate, in PEM
	TokenKey    []byte // verifies service account tokens; PKIX, DER
}

type encodedCA struct {
	Certificate []byte `json:"certificate"`
	FrontProxy  []byte `json:"frontProxy"`
	TokenKey    []byte `json:"tokenKey"`
}

// MarshalJSON implements [json.Marshaler].
func (p *PublicCA) MarshalJSON() ([]byte, error) {
	return json.Marshal(encodedCA{p.Certificate.Raw, p.FrontProxy, p.TokenKey})
}

// UnmarshalJSON implements [json.Unmarshaler].
func (p *PublicCA) UnmarshalJSON(text []byte) (err error) {
	var e encodedCA
	if err := json.Unmarshal(text, &e); err != nil {
		return err
	}
	p.FrontProxy, p.TokenKey = e.FrontProxy, e.TokenKey
	p.Certificate, err = x509.ParseCertificate(e.Certificate)
	return err
}

// ID is the CA's short name; "" for nil.
func (p *PublicCA) ID() string {
	if p == nil {
		return ""
	}
	return ID(Hash(p.Certificate))
}

// Issued reports whether leaf names this CA as its issuer. It verifies no signature.
func (p *PublicCA) Issued(leaf *x509.Certificate) bool {
	return p != nil && slices.Equal(leaf.RawIssuer, p.Certificate.RawSubject)
}

// ID abbreviates the [Hash] of a CA.
func ID(hash [sha256.Size]byte) string { return hex.EncodeToString(hash[:8]) }

func (c *CA) public() (*PublicCA, error) {
	front, err := c.FrontProxy()
	if err != nil {
		return nil, err
	}
	key, err := c.TokenKey()
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalPKIXPublicKey(key.Public())
	return &PublicCA{Certificate: c.certificate, FrontProxy: front, TokenKey: der}, err
}

// initialState is the state of a cluster that has never rotated its CA.
func initialState(ca *x509.Certificate) *CAState {
	return &CAState{Signer: &PublicCA{Certificate: ca}}
}

// Trusted returns the CAs whose certificates and tokens authenticate, the signer first.
func (s *CAState) Trusted() []*PublicCA { return nonNil(s.Signer, s.Next, s.Previous) }

// inUse returns the CAs whose keys a server needs, the signer first.
func (s *CAState) inUse() []*PublicCA {
	if s.ForPods.ID() == s.Previous.ID() {
		return s.Trusted() // ForPods is nil or already among them
	}
	return append(s.Trusted(), nonNil(s.ForPods)...)
}

func nonNil(all ...*PublicCA) []*PublicCA {
	return slices.DeleteFunc(all, func(p *PublicCA) bool { return p == nil })
}

// PodBundle is the content of ca.crt in pods. The signer comes first, so the content changes
// at [Store.Switch] too, which makes the nodes refresh their pods' tokens.
func (s *CAState) PodBundle() []byte { return pemBundle(s.inUse()) }

func pemBundle(all []*PublicCA) (text []byte) {
	for _, ca := range all {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Certificate.Raw})...)
	}
	return text
}

// knows reports whether the cluster has or had the CA with that ID.
func (s *CAState) knows(id string) bool {
	return slices.Contains(s.Retired, id) || slices.ContainsFunc(s.Trusted(), func(p *PublicCA) bool { return p.ID() == id })
}

// Signed is the state as it is published; "" for generation 0.
func (s *CAState) Signed() string { return s.signed }

// sign sets s.signed to a JSON Web Signature of s, with one signature for each of cas.
func (s *CAState) sign(cas []*CA) error {
	payload, err := json.Marshal(s)
	if err != nil {
		return err
	}
	var keys []jose.SigningKey
	for _, ca := range cas {
		keys = append(keys, jose.SigningKey{Algorithm: jose.ES256, Key: ca.key})
	}
	signer, err := jose.NewMultiSigner(keys, nil)
	if err != nil {
		return err
	}
	jws, err := signer.Sign(payload)
	if err != nil {
		return err
	}
	s.signed = jws.FullSerialize()
	return nil
}

// maxSignatures bounds the work of verifying a forged state. At most two CAs are trusted at a time.
const maxSignatures = 2

// verifiedPayload returns the payload of a JSON Web Signature that one of trusted has signed.
func verifiedPayload(signed string, trusted []*PublicCA) ([]byte, error) {
	jws, err := jose.ParseSigned(signed)
	if err != nil {
		return nil, fmt.Errorf("invalid CA state: %w", err)
	}
	jws.Signatures = jws.Signatures[:min(len(jws.Signatures), maxSignatures)]
	for _, ca := range trusted {
		if _, _, payload, err := jws.VerifyMulti(ca.Certificate.PublicKey); err == nil {
			return payload, nil
		}
	}
	return nil, errors.New("the CA state is not signed by a trusted CA")
}

// parseState reads a state that one of trusted has signed.
func parseState(signed string, trusted []*PublicCA) (*CAState, error) {
	payload, err := verifiedPayload(signed, trusted)
	if err != nil {
		return nil, err
	}
	s := &CAState{signed: signed}
	if err := json.Unmarshal(payload, s); err != nil {
		return nil, fmt.Errorf("invalid CA state: %w", err)
	}
	if s.Signer == nil || s.Generation == 0 {
		return nil, errors.New("invalid CA state: it has no signer or no generation")
	}
	return s, nil
}

// stateOf returns the state that accompanies the signer's certificate ca in a file or a
// message; signed is "" for generation 0.
func stateOf(ca *x509.Certificate, signed string) (*CAState, error) {
	initial := initialState(ca)
	if signed == "" {
		return initial, nil
	}
	return parseState(signed, initial.Trusted())
}
