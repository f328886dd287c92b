package pki

import (
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/troupe-sh/troupe/cluster/journal/seal"
)

// keyring is a server's CAs with their keys. It has several during a rotation. The first
// is the signer, which matters only if caFile is lost.
type keyring struct {
	cas    []*CA
	sealer *seal.Sealer // encrypts caKeyFile
}

// findCA returns the CA with its key; nil if cas does not have the key. A renewed CA has the same key as before,
// and the result has the certificate of public.
func findCA(cas []*CA, public *PublicCA) *CA {
	for _, ca := range cas {
		switch {
		case ca.certificate.Equal(public.Certificate):
			return ca
		case Hash(ca.certificate) == Hash(public.Certificate):
			return &CA{certificate: public.Certificate, key: ca.key, cluster: ca.cluster}
		}
	}
	return nil
}

func (s *Store) signingCA(public *PublicCA) *CA {
	if k := s.keys.Load(); k != nil {
		return findCA(k.cas, public)
	}
	return nil
}

// LacksKeys reports whether state uses a CA whose key this node does not have.
func (s *Store) LacksKeys(state *CAState) bool {
	return slices.ContainsFunc(state.inUse(), func(ca *PublicCA) bool { return s.signingCA(ca) == nil })
}

// ExportKeys returns, for another server, those keys of state that this one has.
// [ParseCAs] reads them.
func (s *Store) ExportKeys(state *CAState) ([]byte, error) {
	var cas []*CA
	for _, public := range state.inUse() {
		if ca := s.signingCA(public); ca != nil {
			cas = append(cas, ca)
		}
	}
	return encodeCAs(cas)
}

func encodeCAs(cas []*CA) (all []byte, err error) {
	for _, ca := range cas {
		text, err := ca.PEM()
		if err != nil {
			return nil, err
		}
		all = append(all, text...)
	}
	return all, nil
}

// ParseCAs reads the results of one or more calls of [CA.PEM].
func ParseCAs(text []byte) (cas []*CA, err error) {
	for {
		_, rest := pem.Decode(text) // each CA is two blocks: its certificate, then its key
		key, rest := pem.Decode(rest)
		if key == nil && len(cas) > 0 {
			return cas, nil
		}
		bothBlocks := text[:len(text)-len(rest)]
		ca, err := ParseCA(bothBlocks)
		if err != nil {
			return nil, err
		}
		cas = append(cas, ca)
		text = rest
	}
}

// KeepCA stores CAs with their keys, encrypted, the signer first. It makes the node a server.
func (s *Store) KeepCA(sealer *seal.Sealer, cas ...*CA) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.writeKeys(keyring{cas, sealer})
}

// AddKeys stores more CAs on a server.
func (s *Store) AddKeys(cas ...*CA) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	was := s.keys.Load()
	if was == nil {
		return errors.New("only a server can store CA keys")
	}
	next := keyring{slices.Clone(was.cas), was.sealer}
	for _, ca := range cas {
		if findCA(next.cas, &PublicCA{Certificate: ca.certificate}) == nil {
			next.cas = append(next.cas, ca)
		}
	}
	return s.writeKeys(next)
}

// dropRetiredKeys deletes the keys that state has no more use for. It keeps those that
// state does not know: the state that introduces them may be about to be published.
func (s *Store) dropRetiredKeys(state *CAState) error {
	was := s.keys.Load()
	next := keyring{sealer: was.sealer}
	for _, public := range state.inUse() {
		next.cas = append(next.cas, findCA(was.cas, public))
	}
	for _, ca := range was.cas {
		if !state.knows(ID(Hash(ca.certificate))) {
			next.cas = append(next.cas, ca)
		}
	}
	return s.writeKeys(next)
}

func (s *Store) writeKeys(k keyring) error {
	text, err := encodeCAs(k.cas)
	if err != nil {
		return err
	}
	if err := s.write(caKeyFile, k.sealer.SealFile(caKeyFile, text)); err != nil {
		return err
	}
	s.keys.Store(&k)
	return nil
}

// OpenCA loads what [Store.KeepCA] stored and returns the signer. On a worker node the error
// is [os.ErrNotExist]. After a rotation of the encryption key it encrypts the file again.
func (s *Store) OpenCA(sealer *seal.Sealer) (*CA, error) {
	cas, sealed, err := s.readKeys(sealer)
	if err != nil {
		return nil, err
	}
	signer := cas[0]
	if state := s.State(); state != nil {
		if signer = findCA(cas, state.Signer); signer == nil {
			return nil, fmt.Errorf("%s and %s belong to two clusters, or to different CA rotations: restore the original file", s.path(caKeyFile), s.path(caFile))
		}
	}
	if !sealer.Current(sealed) {
		return signer, s.KeepCA(sealer, cas...)
	}
	s.keys.Store(&keyring{cas, sealer})
	return signer, nil
}

// readKeys returns the CAs and the encrypted content of their file.
func (s *Store) readKeys(sealer *seal.Sealer) (cas []*CA, sealed []byte, err error) {
	if sealed, err = os.ReadFile(s.path(caKeyFile)); err != nil {
		return nil, nil, err
	}
	text, err := sealer.OpenFile(caKeyFile, sealed)
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", s.dir, err)
	}
	if cas, err = ParseCAs(text); err != nil {
		return nil, nil, fmt.Errorf("%s: %w", s.path(caKeyFile), err)
	}
	return cas, sealed, nil
}
