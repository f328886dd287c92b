package pki

import (
	"net/netip"
	"slices"
	"sync"
)

// extraSANs are the subject alternative names that a server adds to its own certificate.
type extraSANs struct {
	mu  sync.Mutex
	all []string
}

func (e *extraSANs) list() []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.all)
}

// AddSANs adds DNS names and IP addresses to the certificates that this server issues for
// itself from now on.
func (s *Store) AddSANs(sans ...string) {
	s.sans.mu.Lock()
	defer s.sans.mu.Unlock()
	for _, san := range sans {
		if !slices.Contains(s.sans.all, san) {
			s.sans.all = append(s.sans.all, san)
		}
	}
}

// HasSANs reports whether the current certificate has all names of [Store.AddSANs].
func (s *Store) HasSANs() bool {
	c := s.Certificate()
	if c == nil {
		return false
	}
	missing := func(san string) bool {
		if _, err := netip.ParseAddr(san); err == nil {
			return c.VerifyHostname(san) != nil
		}
		return !slices.Contains(c.DNSNames, san)
	}
	return !slices.ContainsFunc(s.sans.list(), missing)
}
