package cgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"k8s.io/utils/cpuset"

	"github.com/troupe-sh/troupe/runtime/container"
)

// enableCPUSets creates the QoS cgroups below parent and enables the cpuset controller for their pods.
func enableCPUSets(parent string) error {
	for _, class := range Classes {
		group := path.Join("/", parent, class)
		if err := createOrUpdate(group, container.Resources{}); err != nil {
			return err
		}
		if !Unified() {
			continue
		}
		dir := mountpoint
		for name := range strings.SplitSeq(group, "/") { // the first name is empty: the root
			dir = filepath.Join(dir, name)
			if err := write(filepath.Join(dir, "cgroup.subtree_control"), "+cpuset"); err != nil {
				return err
			}
		}
	}
	_, err := effectiveCPUs(parent)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cgroup %s has no cpuset controller", parent)
	}
	return err
}

func cpusetDir(group string) string { return dirOf("cpuset", group) }

// effectiveCPUs returns a cgroup's effective CPUs.
func effectiveCPUs(group string) (cpuset.CPUSet, error) {
	if Unified() {
		return readCPUs(filepath.Join(cpusetDir(group), "cpuset.cpus.effective"))
	}
	return readCPUs(filepath.Join(cpusetDir(group), "cpuset.effective_cpus"))
}

func readCPUs(file string) (cpuset.CPUSet, error) {
	raw, err := read(file)
	if err != nil {
		return cpuset.New(), err
	}
	return cpuset.Parse(strings.TrimSpace(string(raw)))
}

// groupByCore groups CPUs that are threads of one core.
func groupByCore(cpus cpuset.CPUSet) (cores []cpuset.CPUSet) {
	for !cpus.IsEmpty() {
		cpu := cpus.List()[0]
		siblings, _ := readCPUs(fmt.Sprintf("/sys/devices/system/cpu/cpu%d/topology/thread_siblings_list", cpu)) // if unknown, assume no siblings
		core := siblings.Union(cpuset.New(cpu)).Intersection(cpus)
		cores = append(cores, core)
		cpus = cpus.Difference(core)
	}
	return cores
}

// widenClasses gives all CPUs to the QoS cgroups. In v1 they do not inherit CPUs that are added to their
// parent.
func widenClasses(parent string, all cpuset.CPUSet) (err error) {
	if Unified() {
		return nil
	}
	for _, class := range Classes {
		err = errors.Join(err, write(filepath.Join(cpusetDir(parent), class, "cpuset.cpus"), all.String()))
	}
	return err
}

// inheritCPUSet creates a v1 cpuset with its parent's CPUs and memory nodes. A missing parent is left for the
// runtime to report.
func inheritCPUSet(group string) error {
	dir := cpusetDir(group)
	err := os.Mkdir(dir, 0o755)
	if errors.Is(err, fs.ErrExist) {
		err = nil
	}
	for _, file := range []string{"cpuset.mems", "cpuset.cpus"} {
		var list []byte
		if err == nil {
			list, err = read(filepath.Join(filepath.Dir(dir), file))
		}
		if err == nil {
			err = write(filepath.Join(dir, file), string(list))
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("create cgroup %s: %w", group, err)
	}
	return nil
}

// confine restricts a cgroup and its descendants to cpus. A missing cgroup is not an error.
func confine(group string, cpus cpuset.CPUSet) (err error) {
	dir := cpusetDir(group)
	if Unified() {
		err = write(filepath.Join(dir, "cpuset.cpus"), cpus.String())
	} else {
		err = confineTree(dir, cpus)
	}
	if err != nil {
		return fmt.Errorf("confine cgroup %s to CPUs %s: %w", group, cpus, err)
	}
	return nil
}

// confineTree is confine for v1, where each cgroup has its own cpuset, which must be a subset of its parent's
// at all times. It widens the cpuset to include cpus, confines the children, and only then narrows it.
func confineTree(dir string, cpus cpuset.CPUSet) error {
	file := filepath.Join(dir, "cpuset.cpus")
	current, err := readCPUs(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil && !cpus.IsSubsetOf(current) {
		current = current.Union(cpus)
		err = write(file, current.String())
	}
	below, _ := os.ReadDir(dir) // it may have gone
	for _, group := range below {
		if err == nil && group.IsDir() {
			err = confineTree(filepath.Join(dir, group.Name()), cpus)
		}
	}
	if err != nil || current.Equals(cpus) {
		return err
	}
	return write(file, cpus.String())
}
