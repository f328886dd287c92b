// Package fake implements netproxy.Table in memory, for tests. It rejects the changes
// that the kernel rejects, and supports fault injection.
package fake

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// Table is an in-memory [netproxy.Table].
type Table struct {
	mu          sync.Mutex
	rules       ruleset.Rules
	cut         []ruleset.Flow    // the flows that were passed to Cut
	counts      map[string]uint64 // by chain
	changes     int
	fail        error
	watchers    map[int]func()
	lastWatchID int
}

// New returns an empty Table.
func New() *Table {
	return &Table{rules: ruleset.NewRules(), watchers: map[int]func(){}, counts: map[string]uint64{}}
}

// Read implements [netproxy.Table].
func (t *Table) Read(context.Context) (ruleset.Rules, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.fail != nil {
		return ruleset.Rules{}, t.fail
	}
	for _, h := range []ruleset.Hook{ruleset.Prerouting, ruleset.Output, ruleset.Postrouting} {
		if t.rules.Chains[h.String()].Hook != h {
			return ruleset.NewRules(), nil // a table without a base chain is reported as empty
		}
	}
	out := clone(t.rules)
	for name, c := range out.Chains {
		c.Rules = slices.Clone(c.Rules)
		for i := range c.Rules {
			c.Rules[i].Do = nil // like the real table, return no statements
		}
		out.Chains[name] = c
	}
	return out, nil
}

// Change implements [netproxy.Table].
func (t *Table) Change(_ context.Context, c ruleset.Change) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.fail != nil {
		return t.fail
	}
	next := clone(t.rules)
	prerouting := c.Chains["prerouting"]
	addsBaseChain := prerouting.Was == nil && prerouting.Is != nil
	if addsBaseChain { // such a change re-creates the table
		next = ruleset.NewRules()
	}
	if err := next.Apply(c); err != nil {
		return fmt.Errorf("%w: %w", netproxy.ErrDiffers, err)
	}
	if err := checkReferences(next); err != nil {
		return fmt.Errorf("%w: %w", netproxy.ErrDiffers, err)
	}
	for name := range c.Chains {
		delete(t.counts, name)
	}
	t.rules = next
	t.changes++
	return nil
}

// checkReferences returns an error if a rule or an element refers to a missing chain or map.
func checkReferences(r ruleset.Rules) error {
	chain := func(from any, name string) error {
		if _, ok := r.Chains[name]; !ok {
			return fmt.Errorf("%v refers to the missing chain %s", from, name)
		}
		return nil
	}
	store := func(from any, name string) error {
		if _, ok := r.Stores[name]; !ok {
			return fmt.Errorf("%v refers to the missing map %s", from, name)
		}
		return nil
	}
	for k, v := range r.Elements {
		if k.Map == ruleset.Services || k.Map == ruleset.NodePorts {
			if err := chain(k, v.Chain); err != nil {
				return err
			}
		}
	}
	for name, c := range r.Chains {
		for _, rule := range c.Rules {
			for _, s := range rule.Do {
				var err error
				switch s := s.(type) {
				case ruleset.Goto:
					err = chain(name, s.Chain)
				case ruleset.Jump:
					err = chain(name, s.Chain)
				case ruleset.Recall:
					err = store(name, s.Store)
				case ruleset.Keep:
					err = store(name, s.Store)
				case ruleset.Learn:
					err = store(name, s.Store)
				}
				if err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func clone(r ruleset.Rules) ruleset.Rules {
	return ruleset.Rules{Chains: maps.Clone(r.Chains), Stores: maps.Clone(r.Stores), Elements: maps.Clone(r.Elements)}
}

// Cut implements [netproxy.Table].
func (t *Table) Cut(_ context.Context, flows []ruleset.Flow) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cut = append(t.cut, flows...)
	return t.fail
}

// Count implements [netproxy.Table].
func (t *Table) Count(_ context.Context, chains []string) (map[string]uint64, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := map[string]uint64{}
	hasCounter := func(r ruleset.Rule) bool { return slices.Contains(r.Do, ruleset.Statement(ruleset.Count{})) }
	for _, name := range chains {
		if c, ok := t.rules.Chains[name]; ok && slices.ContainsFunc(c.Rules, hasCounter) {
			all[name] = t.counts[name]
		}
	}
	return all, t.fail
}

// Connect simulates a connection to a Service frontend by incrementing its chain's counter.
func (t *Table) Connect(front ruleset.Key) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts[t.rules.Elements[front].Chain]++
}

// Watch implements [netproxy.Table].
func (t *Table) Watch(changed func()) (stop func(), err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lastWatchID++
	id := t.lastWatchID
	t.watchers[id] = changed
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.watchers, id)
	}, nil
}

// Edit simulates a change by another program, and notifies the watchers.
func (t *Table) Edit(edit func(r *ruleset.Rules)) {
	t.mu.Lock()
	edit(&t.rules)
	var watchers []func()
	for _, id := range slices.Sorted(maps.Keys(t.watchers)) {
		watchers = append(watchers, t.watchers[id])
	}
	t.mu.Unlock()
	for _, f := range watchers {
		f()
	}
}

// Rules returns a copy of the current rules.
func (t *Table) Rules() ruleset.Rules {
	t.mu.Lock()
	defer t.mu.Unlock()
	return clone(t.rules)
}

// Changes returns the number of successful calls to Change.
func (t *Table) Changes() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changes
}

// Flows returns all flows that were passed to Cut.
func (t *Table) Flows() []ruleset.Flow {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.cut)
}

// Fail makes Read, Change, Cut and Count return err. nil clears the fault.
func (t *Table) Fail(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.fail = err
}
