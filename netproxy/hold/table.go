package hold

import (
	"context"
	"maps"
	"sync"

	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// Table is a [netproxy.Table] that tracks which hold chains the kernel has. A hold chain is an nftables
// chain that queues new connections to a port of a Service that is scaled to zero, while its pods start.
type Table struct {
	netproxy.Table
	checkQueueSupport func() error

	mu        sync.Mutex
	supported bool
	chains    map[string]bool
	changed   func()
}

// Track wraps t. check returns an error if the kernel rejects [ruleset.Queue].
func Track(t netproxy.Table, check func() error) *Table {
	return &Table{Table: t, checkQueueSupport: check, chains: map[string]bool{}}
}

// Supported returns an error if the table cannot hold connections.
func (t *Table) Supported() (err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.supported {
		err = t.checkQueueSupport()
		t.supported = err == nil
	}
	return err
}

// Holds reports whether the kernel has a hold chain.
func (t *Table) Holds(chain string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.chains[chain]
}

// Notify sets the function that is called after hold chains were added or removed. It may be nil.
func (t *Table) Notify(changed func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.changed = changed
}

// Read implements [netproxy.Table].
func (t *Table) Read(ctx context.Context) (ruleset.Rules, error) {
	rules, err := t.Table.Read(ctx)
	if err != nil {
		return rules, err
	}
	present := map[string]bool{}
	t.mu.Lock()
	for name := range t.chains {
		present[name] = false
	}
	t.mu.Unlock()
	for name := range rules.Chains {
		if ruleset.IsHoldChain(name) {
			present[name] = true
		}
	}
	t.record(present)
	return rules, nil
}

// Change implements [netproxy.Table]. On a kernel without the queue, hold chains refuse
// connections. Otherwise the kernel would reject the rules of all other Services with them.
func (t *Table) Change(ctx context.Context, c ruleset.Change) error {
	present := map[string]bool{}
	for name, e := range c.Chains {
		if ruleset.IsHoldChain(name) {
			present[name] = e.Is != nil // Is, the new chain, is nil for a deletion
		}
	}
	if len(present) > 0 && t.Supported() != nil {
		c.Chains = maps.Clone(c.Chains)
		for name := range present {
			if e := c.Chains[name]; e.Is != nil {
				c.Chains[name] = ruleset.Edit[ruleset.Chain]{Was: e.Was, Is: new(e.Is.WithoutQueue())}
			}
		}
	}
	if err := t.Table.Change(ctx, c); err != nil {
		return err
	}
	t.record(present)
	return nil
}

// record adds the chains that are true in present, removes the others, and calls the Notify function.
func (t *Table) record(present map[string]bool) {
	if len(present) == 0 {
		return
	}
	t.mu.Lock()
	for name, there := range present {
		if there {
			t.chains[name] = true
		} else {
			delete(t.chains, name)
		}
	}
	changed := t.changed
	t.mu.Unlock()
	if changed != nil {
		changed()
	}
}
