package cgroup

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path"
	"slices"
	"sync"

	"k8s.io/utils/cpuset"
)

// Cores gives pods cores that no other pod runs on; all others share the rest, of which there
// is always one. Who has which is kept in the groups alone. A nil Cores leaves all cores to all.
type Cores struct {
	parent string
	log    *slog.Logger

	mu     sync.Mutex
	wants  map[string]int // by the pods' groups; 0: it shares
	own    map[string]cpuset.CPUSet
	shared cpuset.CPUSet // empty: the groups may not be as they should
}

// OpenCores goes on with the pods below parent, which want so many cores each.
func OpenCores(parent string, wants map[string]int, log *slog.Logger) (*Cores, error) {
	c := &Cores{parent: parent, wants: wants, log: log}
	if err := enableCPUSets(parent); err != nil {
		return nil, err
	}
	return c, c.arrange("")
}

// ShareCores lets all pods below parent run on all of its cores again, where it has a list of them.
func ShareCores(parent string) error {
	all, err := cpusOf(parent)
	if err != nil {
		return nil
	}
	groups, err := Pods(parent)
	for _, group := range groups {
		has, _ := cpusOf(group)
		if class, _ := cpusOf(path.Dir(group)); !has.IsEmpty() && !has.Equals(class) {
			err = errors.Join(err, confine(group, class.Intersection(all)))
		}
	}
	return err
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
	return c.arrange(group)
}

// Expect makes the group of a container ahead of its runtime, which in version 1 would copy the
// list of its pod while that changes.
func (c *Cores) Expect(group string) error {
	if c == nil || Unified() || group == "" {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return inherit(group)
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
	return c.arrange("")
}

// arrange confines all groups. It fails for the one that is named alone: one pod holds up no other.
func (c *Cores) arrange(named string) error {
	c.shared = cpuset.New()
	all, err := cpusOf(c.parent)
	if err == nil && all.IsEmpty() {
		err = errors.New("its cpuset is empty")
	}
	if err == nil {
		err = widenClasses(c.parent, all)
	}
	if err != nil {
		return fmt.Errorf("read the CPUs of cgroup %s: %w", c.parent, err)
	}
	if c.own == nil { // as the last agent left them
		c.own = map[string]cpuset.CPUSet{}
		for group := range c.wants {
			c.own[group], _ = cpusOf(group) // one that has gone has none
		}
	}
	var shared cpuset.CPUSet
	c.own, shared = divide(bySiblings(all), c.wants, c.own)
	whole := true
	for group := range c.wants {
		cpus, has := c.own[group]
		if !has {
			cpus = shared
		}
		failed := confine(group, cpus)
		if whole = whole && failed == nil; group == named {
			err = failed
		} else if failed != nil {
			c.log.Warn("cannot update the cpuset of a pod; retrying when the next pod starts or stops", "error", failed)
		}
	}
	if whole {
		c.shared = shared
	}
	return err
}

// divide lets pods keep the CPUs that they have, and gives others free ones. all are by their
// cores. The first CPU is always shared: it tends to serve the machine's interrupts.
func divide(all []cpuset.CPUSet, wants map[string]int, had map[string]cpuset.CPUSet) (own map[string]cpuset.CPUSet, shared cpuset.CPUSet) {
	own, shared = map[string]cpuset.CPUSet{}, cpuset.New().Union(all...)
	first := cpuset.New(all[0].List()[0])
	groups := slices.DeleteFunc(slices.Sorted(maps.Keys(wants)), func(group string) bool { return wants[group] == 0 })
	for _, group := range groups {
		if has := had[group]; has.Size() == wants[group] && has.IsSubsetOf(shared.Difference(first)) {
			own[group], shared = has, shared.Difference(has)
		}
	}
	for _, group := range groups {
		if own[group].IsEmpty() && wants[group] < shared.Size() {
			own[group] = pick(all, shared.Difference(first), wants[group])
			shared = shared.Difference(own[group])
		}
	}
	return own, shared
}

// pick takes n of the free CPUs: whole cores while they fit, then threads of those that are split already.
func pick(all []cpuset.CPUSet, free cpuset.CPUSet, n int) cpuset.CPUSet {
	var taken, split, whole []int
	for _, core := range slices.Backward(all) {
		switch {
		case !core.IsSubsetOf(free):
			split = append(split, core.Intersection(free).List()...)
		case len(taken)+core.Size() <= n:
			taken = append(taken, core.List()...)
		default:
			whole = append(whole, core.List()...)
		}
	}
	return cpuset.New(slices.Concat(taken, split, whole)[:n]...)
}
