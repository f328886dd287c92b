package sandbox

import (
	"fmt"
	"os"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
)

// wholeCores returns a pod's number of exclusive CPUs: its CPU limit if that is an integer and the pod is
// Guaranteed, and otherwise 0.
func wholeCores(s container.SandboxSpec) int {
	quota, period := s.Resources.CPUQuota, int64(s.Resources.CPUPeriod)
	if s.QOS != "Guaranteed" || period == 0 || quota%period != 0 {
		return 0
	}
	return int(quota / period)
}

// openCores returns the allocator of exclusive CPUs, the counterpart of kubelet's static CPU manager policy, initialized
// with the existing sandboxes. It returns nil if the feature is off.
func (s *Store) openCores() (*cgroup.Cores, error) {
	if !s.config.ExclusiveCores {
		if err := cgroup.ShareCores(s.config.CgroupParent); err != nil { // the previous agent may have assigned exclusive CPUs
			s.config.Log.Warn("cannot reset the cpusets of running pods; they stay restricted to some cores until they stop", "error", err)
		}
		return nil, nil
	}
	entries, err := os.ReadDir(s.podsDir())
	if err != nil {
		return nil, err
	}
	cpusByCgroup := map[string]int{}
	for _, e := range entries {
		if rec, _, err := s.readRecord(e.Name()); err == nil { // a sandbox with an unreadable record is re-created
			cpusByCgroup[s.Paths(rec.Spec).Cgroup] = wholeCores(rec.Spec)
		}
	}
	cores, err := cgroup.OpenCores(s.config.CgroupParent, cpusByCgroup, s.config.Log)
	if err != nil {
		return nil, fmt.Errorf("exclusiveCores: %w; fix that cgroup, or turn the setting off", err)
	}
	return cores, nil
}

func (s *Store) assignExclusiveCPUs(spec container.SandboxSpec) error {
	return s.cores.Give(s.Paths(spec).Cgroup, wholeCores(spec))
}

// Expect announces a container's cgroup to the allocator of exclusive CPUs. It must be called before the runtime creates
// that cgroup; see [cgroup.Cores.Expect].
func (s *Store) Expect(group string) error { return s.cores.Expect(group) }
