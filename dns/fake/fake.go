// Package fake is a DNS server for tests. It stores the published zone and serves no
// queries.
package fake

import (
	"sync/atomic"

	"github.com/troupe-sh/troupe/dns/zone"
)

// Server stores the most recently published zone.
type Server struct{ zone atomic.Pointer[zone.Zone] }

// Publish replaces the stored zone.
func (s *Server) Publish(z *zone.Zone) { s.zone.Store(z) }

// Zone returns the stored zone, or nil if none has been published.
func (s *Server) Zone() *zone.Zone { return s.zone.Load() }
