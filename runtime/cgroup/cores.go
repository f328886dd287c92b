package cgroup

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"k8s.io/utils/cpuset"
)

// Cores gives pods cores that no other pod runs on; all others share the rest, of which there
// is always one. Who has which is kept in the groups alone. A nil Cores leaves all cores to all.
type Cores struct {
	parent string

	mu     sync.Mutex
	wants  map[string]int // by the pods' groups; 0: it shares
	own    map[string]cpuset.CPUSet
	shared cpuset.CPUSet // empty: the groups may not be as they should
}

// OpenCores goes on with the pods below parent, which want so many cores each.
func OpenCores(parent string, wants map[string]int) (*Cores, error) {
	c := &Cores{parent: parent, wants: wants}
	if err := enableCPUSets(parent); err != nil {
		return nil, err
	}
	return c, c.arrange()
}

// Give has a group that is there run on n cores of its own; 0: on the shared ones. While
// there are too few it shares, until another pod has gone.
func (c *Cores) Give(group string, n int) error {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	had := c.wants[group]
	c.wants[group] = n
	if n == 0 && had == 0 && !c.shared.IsEmpty() {
		return confine(group, c.shared)
	}
	return c.arrange()
}

// Release is for a group that has gone.
func (c *Cores) Release(group string) error {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	had := c.wants[group]
	delete(c.wants, group)
	if had == 0 && !c.shared.IsEmpty() {
		return nil
	}
	return c.arrange()
}

func (c *Cores) arrange() error {
	c.shared = cpuset.New()
	all, err := cpusOf(c.parent)
	if err != nil {
		return fmt.Errorf("cores of cgroup %s: %w", c.parent, err)
	}
	if c.own == nil { // as the last agent left them
		c.own = map[string]cpuset.CPUSet{}
		for group := range c.wants {
			c.own[group], _ = cpusOf(group) // one that has gone has none
		}
	}
	var shared cpuset.CPUSet
	c.own, shared = divide(bySiblings(all), c.wants, c.own)
	for group := range c.wants {
		cpus, has := c.own[group]
		if !has {
			cpus = shared
		}
		err = errors.Join(err, confine(group, cpus))
	}
	if err == nil {
		c.shared = shared
	}
	return err
}

// divide lets pods keep the cores that they have, and gives others the last free ones.
// The first is always shared: it tends to serve the machine's interrupts.
func divide(all []int, wants map[string]int, had map[string]cpuset.CPUSet) (own map[string]cpuset.CPUSet, shared cpuset.CPUSet) {
	own, shared = map[string]cpuset.CPUSet{}, cpuset.New(all...)
	free := func() []int {
		return slices.DeleteFunc(slices.Clone(all[1:]), func(cpu int) bool { return !shared.Contains(cpu) })
	}
	groups := slices.DeleteFunc(slices.Sorted(maps.Keys(wants)), func(group string) bool { return wants[group] == 0 })
	for _, group := range groups {
		if has := had[group]; has.Size() == wants[group] && has.IsSubsetOf(cpuset.New(free()...)) {
			own[group], shared = has, shared.Difference(has)
		}
	}
	for _, group := range groups {
		if left := free(); own[group].IsEmpty() && wants[group] <= len(left) {
			own[group] = cpuset.New(left[len(left)-wants[group]:]...)
			shared = shared.Difference(own[group])
		}
	}
	return own, shared
}
