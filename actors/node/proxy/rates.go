package proxy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/netproxy"
)

const (
	minRateWindow = 3 * time.Second // in a shorter window, one connection would give a high rate
	maxRateWindow = 5 * time.Minute // older samples are discarded
)

// counters are numbers of connections by Service, and then by family and chain.
type counters map[string]map[string]uint64

// count reads the Services' connection counters from the kernel, and replies with their rates.
func (p *proxy) count(ctx actor.Context, services []string) {
	who := ctx.Sender()
	if who == nil {
		return
	}
	var kernels []netproxy.Table
	var owners []map[string]string // for each family, the Service that owns each chain
	for _, t := range p.tables {
		kernels = append(kernels, t.kernel)
		owners = append(owners, t.counterChains(services))
	}
	read := func(c context.Context) (counters, error) { return readCounters(c, kernels, owners) }
	step.Call(ctx, p.work, "read connection counters", step.CancelAfter(time.Minute), read, func(ctx actor.Context, counts counters, err error) {
		ctx.Send(who, netproxy.Connections{Of: p.rates.update(counts, p.work.Now()), Err: err})
	})
}

// counterChains maps the chains that count the connections of Services to their Services.
func (t *table) counterChains(services []string) map[string]string {
	serviceByChain := map[string]string{}
	if t.plan != nil {
		for _, name := range services {
			for _, chain := range t.plan.Counting(name) {
				serviceByChain[chain] = name
			}
		}
	}
	return serviceByChain
}

// readCounters reads each family's table, even if another fails.
func readCounters(ctx context.Context, kernels []netproxy.Table, owners []map[string]string) (all counters, errs error) {
	all = counters{}
	for f, owner := range owners {
		if len(owner) == 0 {
			continue
		}
		counts, err := kernels[f].Count(ctx, slices.Sorted(maps.Keys(owner)))
		errs = errors.Join(errs, err)
		for chain, n := range counts {
			service := owner[chain]
			if all[service] == nil {
				all[service] = map[string]uint64{}
			}
			familyAndChain := fmt.Sprint(f, chain) // both tables can have a chain of this name
			all[service][familyAndChain] = n
		}
	}
	return all, errs
}

// rates holds the previous sample of the connection counters of each recently queried Service.
type rates map[string]*rate

type rate struct {
	at     time.Time
	counts map[string]uint64 // by chain
	last   netproxy.Rate
}

// update records the counters, and returns how many connections were opened since the previous sample. The counter
// of a rewritten chain restarts at 0.
func (r rates) update(counts counters, now time.Time) map[string]netproxy.Rate {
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
