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

// Cores assigns exclusive CPUs to pods, like kubelet's static CPU manager policy. Other pods share the
// remaining CPUs, of which there is at least one. Assignments are persisted only in the cpusets. A nil Cores
// restricts no pod.
type Cores struct {
	parent string
	log    *slog.Logger

	mu        sync.Mutex
	requested map[string]int           // exclusive CPUs requested, by pod cgroup; 0 means shared
	exclusive map[string]cpuset.CPUSet // assigned CPUs, by pod cgroup; nil before the first reconcile
	shared    cpuset.CPUSet            // empty if the cgroups need reconciling
}

// OpenCores adopts the pods below parent. wants maps each pod's cgroup to its number of exclusive CPUs.
func OpenCores(parent string, wants map[string]int, log *slog.Logger) (*Cores, error) {
	c := &Cores{parent: parent, requested: wants, log: log}
	if err := enableCPUSets(parent); err != nil {
		return nil, err
	}
	return c, c.reconcile("") // no pod's failure is an error here
}

// ShareCores undoes all exclusive assignments below parent. It does nothing if parent has no cpuset.
func ShareCores(parent string) error {
	all, err := effectiveCPUs(parent)
	if err != nil {
		return nil
	}
	groups, err := Pods(parent)
	for _, group := range groups {
		podCPUs, _ := effectiveCPUs(group)
		if classCPUs, _ := effectiveCPUs(path.Dir(group)); !podCPUs.IsEmpty() && !podCPUs.Equals(classCPUs) {
			err = errors.Join(err, confine(group, classCPUs.Intersection(all)))
		}
	}
	return err
}

// Give assigns n exclusive CPUs to an existing cgroup, or the shared CPUs if n is 0. If too few are free, the
// cgroup shares until another pod releases some.
func (c *Cores) Give(group string, n int) error {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	previousCount := c.requested[group]
	c.requested[group] = n
	if n == 0 && previousCount == 0 && !c.shared.IsEmpty() {
		return confine(group, c.shared)
	}
	return c.reconcile(group)
}

// Expect creates a container's v1 cpuset before the runtime does. The runtime could copy the pod's cpuset
// while it is changing.
func (c *Cores) Expect(group string) error {
	if c == nil || Unified() || group == "" {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return inheritCPUSet(group)
}

// Release frees the CPUs of a removed cgroup.
func (c *Cores) Release(group string) error {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	previousCount := c.requested[group]
	delete(c.requested, group)
	if previousCount == 0 && !c.shared.IsEmpty() {
		return nil
	}
	return c.reconcile("")
}

// reconcile updates the cpusets of all pods. Failures of cgroups other than requester are only logged, so that
// one pod does not block another.
func (c *Cores) reconcile(requester string) error {
	c.shared = cpuset.New()
	all, err := effectiveCPUs(c.parent)
	if err == nil && all.IsEmpty() {
		err = errors.New("its cpuset is empty")
	}
	if err == nil {
		err = widenClasses(c.parent, all)
	}
	if err != nil {
		return fmt.Errorf("read the CPUs of cgroup %s: %w", c.parent, err)
	}
	if c.exclusive == nil { // recover the previous agent's assignments
		c.exclusive = map[string]cpuset.CPUSet{}
		for group := range c.requested {
			c.exclusive[group], _ = effectiveCPUs(group) // empty for a missing cgroup
		}
	}
	var shared cpuset.CPUSet
	c.exclusive, shared = assignCPUs(groupByCore(all), c.requested, c.exclusive)
	allApplied := true
	for group := range c.requested {
		cpus, isExclusive := c.exclusive[group]
		if !isExclusive {
			cpus = shared
		}
		confineErr := confine(group, cpus)
		if confineErr != nil {
			allApplied = false
		}
		if group == requester {
			err = confineErr
		} else if confineErr != nil {
			c.log.Warn("cannot update the cpuset of a pod; retrying when the next pod starts or stops", "error", confineErr)
		}
	}
	if allApplied {
		c.shared = shared
	}
	return err
}

// assignCPUs keeps valid assignments and gives free CPUs to the other pods that want them. all is grouped by
// physical core. The first CPU is always shared, because it tends to serve the host's interrupts.
func assignCPUs(all []cpuset.CPUSet, wants map[string]int, previous map[string]cpuset.CPUSet) (exclusive map[string]cpuset.CPUSet, shared cpuset.CPUSet) {
	exclusive = map[string]cpuset.CPUSet{}
	shared = cpuset.New().Union(all...)
	first := cpuset.New(all[0].List()[0])
	groups := slices.DeleteFunc(slices.Sorted(maps.Keys(wants)), func(group string) bool { return wants[group] == 0 })
	for _, group := range groups {
		if cpus := previous[group]; cpus.Size() == wants[group] && cpus.IsSubsetOf(shared.Difference(first)) {
			exclusive[group] = cpus
			shared = shared.Difference(cpus)
		}
	}
	for _, group := range groups {
		if exclusive[group].IsEmpty() && wants[group] < shared.Size() { // strictly fewer, because the first CPU stays shared
			exclusive[group] = pickCPUs(all, shared.Difference(first), wants[group])
			shared = shared.Difference(exclusive[group])
		}
	}
	return exclusive, shared
}

// pickCPUs takes n of the free CPUs: whole cores while they fit, then threads of those that are split already.
func pickCPUs(all []cpuset.CPUSet, free cpuset.CPUSet, n int) cpuset.CPUSet {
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
	byPreference := slices.Concat(taken, split, whole)
	return cpuset.New(byPreference[:n]...)
}
