package cgroup

import "slices"

// Exclusive returns the CPUs that are assigned exclusively to a pod's cgroup.
func (c *Cores) Exclusive(group string) []int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.exclusive[group].List()
}

// Assignable returns the CPUs that can be exclusive: all except the first, which is always shared.
func (c *Cores) Assignable() ([]int, error) {
	all, err := effectiveCPUs(c.parent)
	if err != nil || all.IsEmpty() {
		return nil, err
	}
	first := groupByCore(all)[0].List()[0]
	return slices.DeleteFunc(all.List(), func(cpu int) bool { return cpu == first }), nil
}
