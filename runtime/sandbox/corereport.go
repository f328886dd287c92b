package sandbox

// ExclusiveCPUs returns the CPUs that a sandbox has for itself.
func (s *Store) ExclusiveCPUs(id string) ([]int, error) {
	if s.cores == nil {
		return nil, nil
	}
	spec, ready, err := s.Spec(id)
	if !ready {
		return nil, err
	}
	return s.cores.Exclusive(s.Paths(spec).Cgroup), err
}

// AssignableCPUs returns the CPUs that can be exclusive; none unless exclusive cores are enabled.
func (s *Store) AssignableCPUs() ([]int, error) {
	if s.cores == nil {
		return nil, nil
	}
	return s.cores.Assignable()
}
