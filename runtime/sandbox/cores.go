package sandbox

import (
	"fmt"
	"os"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
)

// wholeCores is how many a pod gets for itself: all that a Guaranteed one asks for, unless
// that has a fraction.
func wholeCores(s container.SandboxSpec) int {
	quota, period := s.Resources.CPUQuota, int64(s.Resources.CPUPeriod)
	if s.QOS != "Guaranteed" || period == 0 || quota%period != 0 {
		return 0
	}
	return int(quota / period)
}

func (s *Store) openCores() (*cgroup.Cores, error) {
	entries, err := os.ReadDir(s.podDir(""))
	if err != nil {
		return nil, err
	}
	wants := map[string]int{}
	for _, e := range entries {
		if rec, _, err := s.read(e.Name()); err == nil { // else it is made again
			wants[s.Paths(rec.Spec).Cgroup] = wholeCores(rec.Spec)
		}
	}
	cores, err := cgroup.OpenCores(s.c.CgroupParent, wants)
	if err != nil {
		return nil, fmt.Errorf("exclusiveCores: %w; turn it off, or let the agent have that controller", err)
	}
	return cores, nil
}

func (s *Store) giveCores(spec container.SandboxSpec) error {
	return s.cores.Give(s.Paths(spec).Cgroup, wholeCores(spec))
}
