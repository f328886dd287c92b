package proxy

import (
	"time"

	"github.com/troupe-sh/troupe/netproxy"
)

const (
	minRateWindow = 3 * time.Second // in a shorter window, one connection would give a high rate
	maxRateWindow = 5 * time.Minute // older samples are discarded
)

// rates holds the previous sample of the connection counters of each recently queried Service.
type rates map[string]*rate

type rate struct {
	at     time.Time
	counts map[string]uint64 // by chain
	last   netproxy.Rate
}

// update records the counters, and returns how many connections were opened since the previous sample. The counter
// of a rewritten chain restarts at 0.
func (r rates) update(counts map[string]map[string]uint64, now time.Time) map[string]netproxy.Rate {
	for name, old := range r {
		if now.Sub(old.at) > maxRateWindow {
			delete(r, name)
		}
	}
	all := map[string]netproxy.Rate{}
	for name, chains := range counts {
		old := r[name]
		if old == nil {
			r[name] = &rate{at: now, counts: chains}
			continue
		}
		if over := now.Sub(old.at); over >= minRateWindow {
			next := netproxy.Rate{Over: over}
			for chain, n := range chains {
				if before := old.counts[chain]; n >= before {
					n -= before
				}
				next.Opened += n
			}
			*old = rate{at: now, counts: chains, last: next}
		}
		if old.last.Over > 0 { // a full window has been measured
			all[name] = old.last
		}
	}
	return all
}
