// Package fake is a DNS server for tests. It stores the published zone and serves no
// queries.
package fake

import (
	"sync/atomic"

	"github.com/troupe-sh/troupe/dns/zone"
)

// Server has the zone that was published last.
type Server struct{ zone atomic.Pointer[zone.Zone] }

// Publish is server's.
func (s *Server) Publish(z *zone.Zone) { s.zone.Store(z) }

// Zone is what it would answer from; nil: nothing was published yet.
func (s *Server) Zone() *zone.Zone { return s.zone.Load() }
